// Calls that would silently protect nothing. Each program has its own process, because a warning appears only once.
import assert from "node:assert/strict";
import { test } from "node:test";

import { newName, run } from "./support.mjs";

/**
 * Runs a program twice in one process, and returns the package's warnings.
 * @param {string} program
 */
async function warningsOf(program) {
  const { code, error } = await run(
    `const assert = require("node:assert/strict");
     const rx = require("rxjs");
     const { Redlock } = require("./lib/compat/redlock");
     function* rows() { yield 1; }
     async function main() { ${program} }
     main().then(main);`,
    { name: newName() },
  );
  assert.equal(code, 0, error);
  return error.match(/LockWarning: .*/g) ?? [];
}

/** @type {Record<string, [string, RegExp]>} */
const MISTAKES = {
  an_observable: ["await client.using(name, () => rx.defer(async () => 1))", /Observable/],
  an_observable_of_an_async_function: ["await client.using(name, async (_) => rx.defer(async () => 1))", /Observable/],
  a_generator: ["assert.deepEqual([...await client.using(name, () => rows())], [1])", /generator/],
  an_async_generator: ["await client.using(name, async function* () {})", /generator/],
  an_observable_of_a_leader: ["await client.lead(name, () => rx.interval(1000))", /Observable/],
  a_generator_in_the_layer: ["await new Redlock([process.env.REDIS_URL]).using([name], 60000, async () => rows())", /generator/],
  a_generator_in_the_test_mode: ['require("libredlock").testing.mode = "bypass"; await client.using(name, rows)', /generator/],
  a_third_argument_of_lock: ["await (await client.lock(name, 60000, { autoExtend: true })).release()", /extra argument/],
  a_callback_of_try_lock: ["await (await client.tryLock(name, 60000, () => {}))?.release()", /extra argument/],
  an_option_after_the_function: ["await client.using(name, 60000, () => {}, { fence: true })", /extra argument/],
};

for (const [mistake, [program, expected]] of Object.entries(MISTAKES)) {
  test(`${mistake}_gets_one_warning`, async () => {
    const warnings = await warningsOf(program);
    assert.equal(warnings.length, 1);
    assert.match(String(warnings[0]), expected);
  });
}

test("results_of_finished_work_get_no_warning", async () => {
  const program = `
    const bodies = [
      () => rx.lastValueFrom(rx.defer(async () => 1)),
      async () => rx.of(await 1),
      async () => { await client.inspect(name); return rows(); },
      () => Promise.resolve(1).then(rows),
      () => [...rows()],
      () => ({ rows: rows() }),
      () => new Map().keys(),
      () => null,
      () => new rx.BehaviorSubject(1),
      () => require("node:stream").Readable.from([1]),
      () => ({ subscribe() {}, dispatch() {}, "@@observable"() {} }),
      () => ({ get subscribe() { assert.fail(); } }),
      () => new Proxy({}, { has: assert.fail }),
    ];
    for (const body of bodies) {
      await client.using(name, body);
      await client.lead(name, body);
    }`;
  assert.deepEqual(await warningsOf(program), []);
});

test("an_empty_third_argument_gets_no_warning", async () => {
  const program = "for (const empty of [undefined, null, {}, { wait: undefined }]) await (await client.lock(name, 60000, empty)).release();";
  assert.deepEqual(await warningsOf(program), []);
});
