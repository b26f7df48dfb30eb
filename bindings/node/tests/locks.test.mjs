import assert from "node:assert/strict";
import { readdirSync } from "node:fs";
import { connect } from "node:net";
import { createInterface } from "node:readline";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { Client, LockError, testing } from "libredlock";

import { aborted, connected, newName, patient, temporary, until, untilAwaited, untilReleased, urls, warningsDuring, withClient } from "./support.mjs";

const NOT_ACQUIRED = { name: "LockError", code: "NOT_ACQUIRED" };
const NOWHERE = `unix://${temporary()("none")}`;
const LOST = { name: "LockError", code: "LOST" };

test(
  "a_lock_excludes_others_until_it_is_released",
  withClient(async (client, name) => {
    const lease = await client.lock(name, { ttl: 10_000 });
    assert.ok(lease.held && lease.remaining > 5_000 && lease.remaining <= 10_000);
    assert.equal(await client.tryLock(name), undefined);
    await assert.rejects(client.lock(name, { wait: 10 }), NOT_ACQUIRED);
    const next = client.lock(name);
    await lease.release();
    assert.equal(lease.remaining, 0);
    await (await next).release();
  }),
);

test(
  "an_error_says_what_each_node_did_and_where_the_caller_is",
  withClient(
    async (client, name) => {
      const lease = await client.lock(name);
      async function ship() {
        await client.lock(name, { wait: 0 });
      }
      const error = await ship().catch((/** @type {unknown} */ error) => error);
      assert.ok(error instanceof LockError && error instanceof Error);
      assert.match(error.message, /is held by web-3/);
      assert.equal(error.nodes.length, urls.length);
      assert.ok(error.nodes.some((node) => node.outcome === "HELD" && node.holder === "web-3"));
      assert.match(String(error.stack?.split("\n")[1]), /ship .*locks\.test\.mjs/);
      await lease.release();
    },
    { label: "web-3" },
  ),
);

test(
  "an_expired_lock_is_lost",
  withClient(async (client, name) => {
    const lease = await client.lock(name, { ttl: 100 });
    await aborted(lease.signal);
    assert.deepEqual([lease.held, lease.signal.reason.code], [false, "LOST"]);
    assert.throws(() => lease.ensureHeld(), LOST);
    await assert.rejects(lease.release(), LOST);
    await assert.rejects(lease.extend(), LOST);
    await assert.rejects(async () => lease[Symbol.asyncDispose](), LOST);
  }),
);

test(
  "an_abort_ends_a_wait_and_leaves_no_key",
  withClient(async (client, name) => {
    const holder = await connected();
    await holder.lock(name, 60_000);
    const controller = new AbortController();
    const waiting = client.lock(name, { ttl: 60_000, signal: controller.signal });
    await untilAwaited(name);
    const reason = new Error("the user has left");
    controller.abort(reason);
    await assert.rejects(waiting, reason);
    await assert.rejects(client.lock(name, { signal: controller.signal }), reason);
    await holder.close({ release: true });
    await untilReleased(client, name);
  }),
);

test(
  "an_abort_that_comes_with_the_lock_releases_it",
  withClient(async (client, name) => {
    for (let delay = 0; delay < 20; delay++) {
      const controller = new AbortController();
      const locking = client.lock(name, { signal: controller.signal }).then(
        (lease) => lease.release(),
        (/** @type {unknown} */ error) => assert.equal(error, controller.signal.reason),
      );
      await sleep(delay / 10);
      controller.abort();
      await locking;
    }
    await (await client.lock(name, { wait: 5_000 })).release();
  }),
);

test(
  "an_abort_from_outside_reaches_the_body",
  withClient(async (client, name) => {
    const controller = new AbortController();
    const reason = new Error("the server shuts down");
    const running = client.using(name, { signal: controller.signal }, async (signal) => {
      controller.abort(reason);
      signal.throwIfAborted();
    });
    await assert.rejects(running, reason);
  }),
);

test(
  "fencing_tokens_grow_from_holder_to_holder",
  withClient(async (client, name) => {
    let last = 0;
    for (let i = 0; i < 3; i++) {
      const lease = await client.lock(name, { fence: true });
      assert.ok(lease.fence > last && Number.isSafeInteger(lease.fence));
      last = lease.fence;
      await lease.release();
    }
    const lease = await client.lock(name);
    assert.equal(lease.fence, 0);
    await lease.release();
  }),
);

test(
  "another_client_can_inspect_extend_and_release_a_lock_by_its_token",
  withClient(async (client, name) => {
    const other = await connected();
    const lease = await client.lock(name, { ttl: 10_000, token: "chosen by the program" });
    lease.detach();
    const found = await other.inspect(name);
    assert.ok(found.held && found.token === "chosen by the program" && Number(found.remaining) > 5_000);
    await other.extend(name, lease.token, 60_000);
    assert.ok(Number((await other.inspect(name)).remaining) > 30_000);
    await assert.rejects(other.unlock(name, "another token"), LOST);
    await other.unlock(name, lease.token);
    assert.deepEqual((await other.inspect(name)).nodeCountHeld, 0);
    await other.close();
  }),
);

test(
  "names_are_any_text_and_any_bytes",
  withClient(async (client) => {
    for (const length of [1, 250, 251, 252, 253, 254, 255, 256, 100_000]) {
      // Characters of two to four bytes, so that each place of a cut occurs.
      const name = newName() + "ä€😀".repeat(length / 2) + "x".repeat(length % 2);
      const lease = await client.lock(name);
      assert.equal(await client.tryLock(Buffer.from(name)), undefined, `${length}`);
      await lease.release();
    }
    const bytes = Uint8Array.from([0, 255, 128, ...Buffer.from(newName())]);
    const lease = await client.lock(bytes, { wait: 0 });
    assert.equal((await client.inspect(bytes)).token, lease.token);
    await lease.release();
  }),
);

test(
  "an_option_that_is_undefined_has_its_default",
  withClient(async (client, name) => {
    const options = { ttl: 3_000, wait: undefined, autoExtend: undefined, signal: undefined };
    await client.using(name, options, async (_, lease) => {
      assert.equal(await client.tryLock(name, options), undefined);
      await until(() => client.stats().extended > 0);
      lease.ensureHeld();
    });
    assert.equal(await client.using(name, undefined, () => "done"), "done");
    assert.equal(await client.lead(name, undefined, () => "done"), "done");
    await (await client.lock(name, { wait: 0 })).release();
  }),
);

test(
  "a_signal_may_be_passed_to_any_number_of_calls",
  withClient(async (client, name) => {
    const fail = (/** @type {Error} */ warning) => assert.fail(warning);
    process.on("warning", fail);
    for (const options of [{}, { signal: new AbortController().signal }]) {
      await client.using(name, options, async (signal) => {
        await Promise.all(Array.from({ length: 20 }, (_, i) => client.using(`${name}-${i}`, { signal }, () => sleep(1, 0, { signal }))));
      });
    }
    process.off("warning", fail);
  }),
);

test(
  "a_function_gets_its_signal_however_it_declares_its_parameters",
  withClient(async (client, name) => {
    function classic() {
      return arguments[0];
    }
    for (const body of [(/** @type {unknown[]} */ ...all) => all[0], (signal = {}) => signal, classic, classic.bind(undefined)]) {
      assert.ok((await client.using(name, body)) instanceof AbortSignal);
    }
  }),
);

test(
  "a_signal_may_be_null",
  withClient(async (client, name) => {
    assert.equal(await client.using(name, /** @type {any} */ ({ signal: null }), () => "locked"), "locked");
  }),
);

test(
  "a_release_can_be_repeated",
  withClient(async (client, name) => {
    const lease = await client.lock(name);
    await Promise.all([lease.release(), lease.release()]);
    await lease.release();
    await lease[Symbol.asyncDispose]();
    assert.equal(lease.signal.aborted, false);
  }),
);

test(
  "arguments_that_make_no_sense_are_refused",
  withClient(async (client, name) => {
    const wrong = /** @type {any} */ (client);
    await assert.rejects(wrong.lock(), TypeError);
    await assert.rejects(wrong.lock(name, { ttl: "10" }), TypeError);
    await assert.rejects(wrong.lock(name, { ttl: NaN }), TypeError);
    await assert.rejects(wrong.using(name), TypeError);
    await assert.rejects(wrong.unlock(name), TypeError);
    await assert.rejects(wrong.lock(name, { signal: new AbortController() }), { message: "signal is an AbortSignal, not AbortController" });
    await assert.rejects(client.lock(""), { code: "INVALID", message: /name is empty/ });
    await assert.rejects(client.lock(name, { ttl: 0 }), { code: "INVALID", message: /ttl/ });
    await assert.rejects(client.lock(name, { wait: -5 }), { code: "INVALID", message: /wait/ });
    await assert.rejects(client.lock(name, { ttl: Infinity }), { code: "INVALID", message: /ttl/ });
    for (const [urls, given] of [[undefined, "undefined"], [[], "an empty list"], [[undefined], "undefined"], [new URL("redis://a"), "URL"]]) {
      assert.throws(() => new Client(/** @type {any} */ (urls)), { name: "TypeError", message: new RegExp(`URL .* not ${given}$`) });
    }
    assert.throws(() => new Client("http://127.0.0.1"), { code: "CONFIG" });
    assert.throws(() => new Client(urls, /** @type {any} */ ({ nodeTimeuot: 5 })), TypeError);
    assert.throws(() => new Client(urls, { nodeTimeout: 0 }), { code: "INVALID", message: /nodeTimeout/ });
    const limited = new Client(urls, { ...patient, maxTtl: 5_000 });
    await assert.rejects(limited.lock(name), { code: "INVALID", message: /maxTtl/ });
    await limited.close();
    assert.throws(() => new Client(urls, { password: "secret\0" }), (error) => !String(error).includes("secret"));
  }),
);

test("a_client_for_each_lock_is_reported", async () => {
  const warnings = await warningsDuring(() => {
    const clients = Array.from({ length: 110 }, () => new Client(String(urls[0]), patient));
    return Promise.all(clients.map((client) => client.close()));
  });
  assert.match(warnings.join(), /^100 clients are open/);
});

test(
  "a_closed_client_has_released_its_locks_and_refuses_calls",
  withClient(async (other, name) => {
    const client = await connected();
    const lease = await client.lock(name, { autoExtend: true });
    const waiting = client.lock(name);
    const ended = new Promise((resolve) => lease.signal.addEventListener("abort", resolve));
    await Promise.all([client.close(), client.close(), ended, assert.rejects(waiting, { code: "CLOSED" })]);
    assert.equal(lease.remaining, 0);
    await lease.release();
    await assert.rejects(client.lock(name), { code: "CLOSED" });
    assert.throws(() => client.stats(), { code: "CLOSED" });
    await (await other.lock(name, { wait: 0 })).release();
  }),
);

test(
  "a_function_that_fails_on_another_busy_lock_does_not_count_as_skipped",
  withClient(async (client, name) => {
    const fails = () => client.using(`${name}-2`, () => client.lock(`${name}-2`, { wait: 0 }));
    await assert.rejects(client.using(name, { skip: true }, fails), NOT_ACQUIRED);
  }),
);

test("a_client_without_servers_reads_the_environment_with_its_first_lock", async (t) => {
  const { REDLOCK_SERVERS, REDIS_URL } = process.env;
  t.after(() => Object.assign(process.env, { REDLOCK_SERVERS: REDLOCK_SERVERS ?? "", REDIS_URL: REDIS_URL ?? "" }));
  Object.assign(process.env, { REDLOCK_SERVERS: "", REDIS_URL: "" });
  const client = new Client({ ...patient, label: "from the environment" });
  await assert.rejects(client.lock("a"), { code: "CONFIG", message: /REDLOCK_SERVERS or REDIS_URL/ });
  process.env["REDIS_URL"] = NOWHERE;
  for (const list of [urls.join(" "), `"${urls.join(",")}"`, JSON.stringify(urls)]) {
    process.env["REDLOCK_SERVERS"] = list;
    const one = new Client(patient);
    await one.using(newName(), () => assert.deepEqual(one.stats().nodes.map(({ url }) => url), urls));
    await one.close();
  }
  await client.using(newName(), () => undefined);
  await client.close();
});

test("an_observer_is_told_what_happens_to_locks", async () => {
  /** @type {unknown[]} */
  const events = [];
  const observer = {
    acquired: (/** @type {string} */ name, /** @type {number} */ waited) => events.push(["acquired", name, waited >= 0]),
    released: (/** @type {string} */ name, /** @type {number} */ held) => events.push(["released", name, held >= 0]),
    lost: (/** @type {string} */ name, /** @type {string} */ why) => events.push(["lost", name, why]),
  };
  const [client, name] = [await connected({ observer }), newName()];
  await client.using([name, `${name}-2`], () => undefined);
  const lease = await client.lock(name);
  await client.unlock(name, lease.token);
  await assert.rejects(lease.release(), LOST);
  await client.close();
  const both = `${name}, ${name}-2`;
  assert.deepEqual(events.slice(0, 3), [["acquired", both, true], ["released", both, true], ["acquired", name, true]]);
  const [kind, , why] = /** @type {string[]} */ (events[3]);
  assert.deepEqual([events.length, kind], [4, "lost"]);
  assert.ok(why?.includes(name), why);
});

test(
  "a_thousand_waits_take_no_descriptor_and_no_thread",
  withClient(async (client, name) => {
    const lease = await client.lock(name, 60_000);
    const use = () => [readdirSync("/proc/self/fd").length, readdirSync("/proc/self/task").length];
    const before = use();
    const controller = new AbortController();
    const waits = Array.from({ length: 1_000 }, () => client.lock(name, { signal: controller.signal }));
    await client.inspect(name); // The servers have answered all that was sent before.
    const [files, threads] = use();
    assert.ok(Number(files) <= Number(before[0]) + 2 && Number(threads) <= Number(before[1]) + 2, `${before} ${use()}`);
    controller.abort();
    assert.ok((await Promise.allSettled(waits)).every((wait) => wait.status === "rejected"));
    await lease.release();
  }),
);

test("an_observer_hears_of_a_wait_that_was_aborted_and_why", async () => {
  /** @type {unknown[]} */
  const heard = [];
  const client = await connected({ observer: { notAcquired: (name, waited, why) => void heard.push([name, waited > 0, why]) } });
  const [name, giveUp] = [newName(), new AbortController()];
  await client.lock(name, 60_000);
  const waiting = client.lock(name, { signal: giveUp.signal });
  giveUp.abort(new Error("the caller has hung up"));
  await assert.rejects(waiting, /hung up/);
  await assert.rejects(client.lock(name, { limit: 129 }), { code: "INVALID", message: /1 to 128/ });
  await client.close();
  await assert.rejects(client.lock(name), { code: "CLOSED" });
  assert.deepEqual(heard, [[name, true, "the caller has hung up"]]);
});

test("a_short_block_costs_one_request_to_lock_and_one_to_release", async (t) => {
  const client = await connected({}, urls.slice(0, 1));
  // Not with ioredis, whose monitor() fails if the server is busy with other clients.
  const monitor = connect(Number(new URL(String(urls[0])).port), "127.0.0.1");
  t.after(() => (monitor.destroy(), client.close()));
  /** @type {string[]} */
  const lines = [];
  createInterface(monitor).on("line", (line) => lines.push(line));
  monitor.write("MONITOR\r\n");
  await until(() => lines.length > 0);
  const [last, ...names] = Array.from({ length: 6 }, () => `${newName()}.`);
  for (const name of names) {
    await client.using(name, () => sleep(1));
  }
  await client.inspect(String(last));
  await until(() => lines.some((line) => line.includes(String(last))));
  // Every 5 ms at most, the library sends a look at the queue along with a release. No call waits for it.
  const requests = lines.filter((line) => !/ lua\] |"PTTL" "[^"]*:redlock-queue"/.test(line));
  const counts = names.map((name) => requests.filter((line) => line.includes(name)).length);
  // A busy machine can make a block long, and then its key is watched.
  assert.equal(Math.min(...counts), 2, counts.join());
});

test(
  "the_counters_count",
  withClient(async (client, name) => {
    await client.using(name, () => client.tryLock(name));
    const { acquired, contended, released, nodes } = client.stats();
    assert.deepEqual([acquired, contended, released, nodes.length], [1, 1, 1, urls.length]);
    assert.ok(nodes[0]?.isUp && nodes[0].url === urls[0] && nodes[0].requests > 0);
  }),
);

test("in_the_test_mode_no_server_is_asked", async (t) => {
  t.after(() => (testing.mode = undefined));
  testing.mode = "bypass";
  const client = new Client(NOWHERE);
  const [one, two] = [await client.lock("a", { fence: true }), await client.lock("a", { fence: true })];
  assert.ok(one.held && two.held && two.fence > one.fence);
  await two.extend();
  await two.release();
  assert.equal(two.held, false);
  assert.equal(await client.lead("a", () => 6), 6);
  assert.deepEqual((await client.inspect("a")).holders, [{ token: one.token, remaining: 10_000, nodeCount: 1 }]);
  assert.throws(() => testing.lose("b"), /nobody holds/);
  await client.ready();
  await assert.rejects(client.lock("a", { shared: true, fence: true }), { code: "INVALID", message: /shared/ });
  await assert.rejects(new Client(NOWHERE, { maxTtl: 1_000 }).lock("a"), { code: "INVALID", message: /maxTtl/ });
  assert.throws(() => (testing.mode = /** @type {any} */ (null)), TypeError);
  testing.mode = "fail";
  assert.equal(await client.tryLock("a"), undefined);
  await assert.rejects(client.lead("a", () => assert.fail()), NOT_ACQUIRED);
  assert.equal((await client.inspect("a")).held, true);
  await one.release();
  await client.close();
});

test(
  "options_that_are_probably_a_mistake_are_reported",
  withClient(async (client, name) => {
    const warnings = await warningsDuring(async () => {
      (await client.lock(name, { ttl: 90, autoExtend: true })).detach();
    });
    assert.equal(warnings.length, 1);
    assert.match(String(warnings[0]), /90 ms .* milliseconds/);
    await assert.rejects(client.lead(name, /** @type {object} */ ({ tl: 5_000 }), () => undefined), /no option "tl"/);
    await assert.rejects(client.lock(name, /** @type {any} */ ("5 s")), TypeError);
    await assert.rejects(client.lock(name, /** @type {object} */ ({ token: 5 })), TypeError);
  }),
);
