// The shared scenarios have the rules of a run. These tests cover what the package decides.
import assert from "node:assert/strict";
import { test } from "node:test";

import { Redis } from "ioredis";

import { Client, testing } from "libredlock";

import { aborted, connected, newName, patient, run, until, warningsDuring, withClient, withServers } from "./support.mjs";

const every = 3_600_000;
const failure = new Error("the job's own error");
const fail = () => Promise.reject(failure);

/**
 * @param {Client} client
 * @param {string} name
 */
function endOfRun(client, name) {
  return until(async () => {
    const state = (await client.inspect(name)).lastRun?.state;
    return state !== "running" && state;
  });
}

/** @type {Record<string, [(stop: AbortController, client: Client, lease: import("libredlock").Lease) => unknown, string]>} */
const ENDINGS = {
  an_error: [fail, "failed"],
  an_error_after_a_timeout: [(stop) => (stop.abort(new DOMException("too slow", "TimeoutError")), fail()), "failed"],
  an_error_after_drop_min_hold: [(_, __, lease) => (lease.dropMinHold(), fail()), "failed"],
  an_error_after_an_abort: [(stop) => (stop.abort(), fail()), "stopped"],
  an_error_just_before_an_abort: [(stop) => (setTimeout(() => stop.abort(), 10), fail()), "stopped"],
  an_error_after_a_close: [(_, client) => client.close().then(fail), "stopped"],
  a_return_after_an_abort: [(stop) => stop.abort(), "done"],
  a_return_after_a_close: [(_, client) => client.close(), "done"],
};

for (const [ending, [job, state]] of Object.entries(ENDINGS)) {
  test(
    `${ending}_leaves_the_run_${state}`,
    withClient(async (other, name) => {
      const [client, stop] = [await connected(), new AbortController()];
      await client.once(name, { every, signal: stop.signal }, (_, lease) => job(stop, client, lease)).catch(() => undefined);
      assert.equal(await endOfRun(other, name), state);
      await client.close();
    }),
  );
}

/** @type {Record<string, [string, string]>} */
const EXITS = {
  an_uncaught_error: ["setImmediate(() => { throw new Error() })", "lost"],
  an_exit_with_an_error: ["process.exit(1)", "lost"],
  an_exit_with_a_negative_status: ["process.exit(-1)", "lost"],
  a_normal_exit: ["process.exit()", "stopped"],
  an_exit_for_a_signal: ["process.exit(143)", "stopped"],
};

for (const [exit, [statement, state]] of Object.entries(EXITS)) {
  test(
    `${exit}_leaves_the_run_${state}`,
    withClient(async (client, name) => {
      await run(`client.once(name, { every: ${every}, ttl: 3_000 }, () => new Promise(() => { ${statement} }));`, { name });
      assert.equal(await endOfRun(client, name), state);
    }),
  );
}

test(
  "a_job_that_succeeds_without_its_lock_has_done_the_run",
  withClient(async (client, name) => {
    await using operator = await connected();
    const job = client.once(name, { every }, async (signal, { token }) => {
      await operator.unlock(name, token);
      await aborted(signal);
    });
    await assert.rejects(job, { code: "LOST" });
    assert.equal((await client.inspect(name)).lastRun?.state, "done");
  }),
);

test(
  "a_busy_lock_inside_a_job_is_no_skip",
  withClient((client, name) => assert.rejects(client.once(name, { every }, () => client.lock(name, { wait: 0 })), { code: "NOT_ACQUIRED" })),
);

test(
  "its_signal_ends_the_wait_of_a_standby",
  withClient(async (client, name) => {
    const standBy = () => client.once(name, { every, signal: AbortSignal.timeout(200) }, fail);
    await client.once(name, { every }, () => assert.rejects(standBy(), { name: "TimeoutError" }));
  }),
);

for (const means of ["a_signal", "a_close"]) {
  test(
    `${means}_ends_the_wait_for_the_end_of_a_run_to_be_recorded`,
    withServers(1, async ([url = ""]) => {
      const [client, admin, stop] = [new Client(url, patient), new Redis(url), new AbortController()];
      try {
        const warnings = await warningsDuring(async () => {
          const result = await client.once("job", { every, ttl: 60_000, signal: stop.signal }, async () => {
            await admin.call("CLIENT", "PAUSE", "600000", "WRITE");
            setTimeout(() => (means === "a_close" ? void client.close() : stop.abort()), 300);
            return "done";
          });
          assert.equal(result, "done");
        });
        assert.match(warnings.join(), /the release is not confirmed yet/);
      } finally {
        await admin.call("CLIENT", "UNPAUSE");
        admin.disconnect();
        await client.close();
      }
    }),
  );
}

test("a_program_that_exits_at_once_hears_that_the_run_was_done_long_ago", async () => {
  const program = `
    import { Client, testing } from "libredlock";
    const client = new Client("memory://per-process");
    const report = () => client.once("report", { every: Temporal.Duration.from({ days: 1 }) }, () => console.log("reported"));
    await report();
    testing.advanceMemory(Temporal.Duration.from({ hours: 1 }));
    await report();
    process.exit();`;
  const { out, error } = await run(program, { module: true });
  assert.equal(out, "reported\n");
  assert.match(error, /LockWarning: .*"report"/);
});

test(
  "once_refuses_what_it_cannot_follow",
  withClient(async (client, name) => {
    const once = (/** @type {any[]} */ ...options) => Reflect.apply(client.once, client, [name, ...options, fail]);
    for (const options of [[], [every], [{}]]) {
      await assert.rejects(once(...options), { name: "TypeError", message: /needs the interval/ });
    }
    for (const options of [{ every: "1h" }, { every, skip: true }, { every, retries: 1 }, { every, autoExtend: false }]) {
      await assert.rejects(once(options), TypeError);
    }
    for (const options of [{ every: 60 }, { every: -1 }, { every: Infinity }, { every, minHold: 1_000 }]) {
      await assert.rejects(once(options), { code: "INVALID", message: /^(?!.*_ms)/ });
    }
    await assert.rejects(client.lock(newName(), /** @type {any} */ ({ every })), /no option "every"/);
    assert.throws(() => testing.advanceMemory(-1), { code: "INVALID" });
    assert.equal(await client.using(name, () => "locked"), "locked");
  }),
);
