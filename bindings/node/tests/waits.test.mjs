// What is logged about calls that wait, and about faults that concern many locks.
import assert from "node:assert/strict";
import { describe, test } from "node:test";

import { newName, run, temporary } from "./support.mjs";

const PRELUDE = `
  const { setTimeout: sleep } = require("node:timers/promises");
  const { once } = require("node:events");
  const warned = async () => { console.log((await once(process, "warning"))[0].message); process.exit(); };`;

/** @param {string} program @param {object} [env] */
async function outputOf(program, env = {}) {
  const name = newName();
  const { out, error } = await run(`${PRELUDE} (async () => { ${program} })()`, { name, env });
  return { out: out.replaceAll(name, "NAME"), error: error.replaceAll(name, "NAME") };
}

describe("waits", { concurrency: true }, () => {
  const DEADLOCK = /^waiting for the lock "NAME", but the function that waits for it holds it itself/;
  for (const [holder, program] of Object.entries({
    a_function: `client.using(name, async () => { await sleep(1); await Promise.all([helper()]); })`,
    a_leader: `client.lead(name, () => client.lock([name + "-2", name]))`,
    a_reader: `client.using(name, { shared: true }, helper)`,
  })) {
    test(`${holder}_that_waits_for_its_own_lock_is_told`, async () => {
      const { out } = await outputOf(`const helper = async () => { await client.using(name, () => undefined); }; ${program}; await warned();`);
      assert.match(out, DEADLOCK);
    });
  }

  test("the_packages_own_messages_escape_a_name", async () => {
    const { out } = await outputOf(`
      const odd = name + "\\x7f\\u202e\\u2028\\x9b";
      const lease = await client.lock(odd);
      await lease.release();
      try { lease.ensureHeld(); } catch ({ message }) { console.log(message); }
      client.using(odd, async () => { await client.lock(odd); });
      await warned();`);
    assert.match(out, /^the lock "NAME[ -~]+" is not held any more\nwaiting for the lock "NAME[ -~]+", but the function/);
  });

  for (const [waiter, program] of Object.entries({
    another_task: `await Promise.all([client.using(name, () => sleep(4_500)), sleep(50).then(() => client.using(name, done))])`,
    a_task_that_the_holder_does_not_await: `await client.using(name, () => { client.using(name, done); return sleep(4_500); })`,
    the_holder_of_one_of_two_permits: `
      const limit = { limit: 2 };
      await new Promise((entered) => client.using(name, limit, () => (entered(), sleep(4_500))));
      await client.using(name, limit, () => client.using(name, limit, done));`,
  })) {
    test(`${waiter}_is_not_blamed_for_waiting`, async () => {
      const { out, error } = await outputOf(`const done = () => console.log("done"); ${program}`, { NODE_DEBUG: "libredlock" });
      assert.equal(out, "done\n");
      assert.match(error, /^LIBREDLOCK \d+: waiting for the lock "NAME"/);
      assert.doesNotMatch(error, /Warning/);
    });
  }

  test("a_key_that_never_expires_is_named_although_it_is_not_the_first", async () => {
    const { out } = await outputOf(`
      for (const url of process.env.REDLOCK_NODES.split(",")) await new (require("ioredis"))(url).set(name + "-2", "foreign");
      client.lock([name, name + "-2"]);
      await warned();`);
    assert.match(out, /"NAME-2".*never expires/);
  });

  test("waits_use_real_time_while_a_test_fakes_it", async () => {
    const { out, error } = await outputOf(`
      const closed = new Client("unix://${temporary()("none")}");
      require("@sinonjs/fake-timers").install({ toFake: ["setTimeout", "setInterval", "setImmediate", "Date", "performance", "hrtime"] });
      console.log(await closed.ready({ timeout: 50 }).catch((error) => error.code));
      console.log(await client.lead(name, () => "led"));
      client.using(name, (_, lease) => (console.log(lease.held), client.lock(name)));
      await warned();`);
    assert.match(out, /^NO_QUORUM\nled\ntrue\nwaiting for the lock/, error);
  });

  test("an_async_observer_that_fails_for_many_locks_causes_a_few_warnings_and_a_summary", async () => {
    const { out } = await outputOf(`
      const observer = { released: async () => { throw new Error("metrics are away"); } };
      const observed = new Client(process.env.REDIS_URL, { observer, nodeTimeout: 2000 });
      process.on("warning", ({ message }) => (console.log(message), / more /.test(message) && process.exit()));
      await Promise.all(Array.from({ length: 200 }, (_, i) => observed.using(name + i, () => undefined)));
      await sleep(60_000);`);
    assert.equal(out, `${"the observer of a client has failed: metrics are away\n".repeat(5)}195 more calls of an observer failed in the last 10 s\n`);
  });
});
