// Locks without a server. The shared scenarios also run in memory, in conformance.test.mjs.
import assert from "node:assert/strict";
import { describe, test } from "node:test";

import { Client, testing } from "libredlock";
import Redlock from "libredlock/compat/redlock";
import Redlock4 from "libredlock/compat/redlock4";

import { backend, newName, run } from "./support.mjs";

const MEMORY = "memory://per-process";

/**
 * Runs a module that finds the URL in its environment, and must end by itself.
 * @param {string} program
 */
async function outputOf(program) {
  const { out, error, code } = await run(`import { Client } from "libredlock";\n${program}`, { module: true, env: { REDLOCK_SERVERS: MEMORY } });
  assert.equal(code, 0, error);
  return { out, warnings: error.split("no other process").length - 1 };
}

describe("a program", { concurrency: 2 }, () => {
  test("a_key_in_memory_outlives_all_clients_and_keeps_no_process_alive", async () => {
    const output = await outputOf(`
      const first = new Client();
      await first.using("job", { minHold: 60_000, wait: 0 }, () => undefined);
      await first.close();
      // The thread of the WebAssembly module would end in this time.
      await new Promise((resolve) => setTimeout(resolve, 600));
      console.log(await new Client().tryLock("job"), Boolean(await new Client("${MEMORY}/other").tryLock("job")));`);
    assert.deepEqual(output, { out: "undefined true\n", warnings: 1 });
  });

  test("the_warning_about_memory_comes_before_the_first_lock_is_returned", async () => {
    const output = await outputOf(`await new Client().lock("job"); process.removeAllListeners("exit").exit();`);
    assert.deepEqual(output, { out: "", warnings: 1 });
  });

  test("a_lock_in_memory_expires_in_real_time_under_fake_timers", async () => {
    const { out } = await outputOf(`
      const { mock } = await import("node:test");
      const [one, other] = [new Client(), new Client()];
      mock.timers.enable();
      (await one.lock("long", { ttl: 60_000 })).detach();
      (await one.lock("short", { ttl: 500 })).detach();
      mock.timers.tick(3_600_000);
      console.log(await other.tryLock("long"), (await other.lock("short", { wait: 20_000 })).held);`);
    assert.equal(out, "undefined true\n");
  });

  test("all_copies_of_the_package_share_the_locks_in_memory", async () => {
    const { out } = await outputOf(`
      const { default: load } = await import("./tests/another-realm.cjs");
      const [one, other] = [new (load().Client)(), new (load().Client)()];
      await one.lock("job", { ttl: 60_000 });
      console.log(await other.tryLock("job"));`);
    assert.equal(out, "undefined\n");
  });

  test("any_copy_of_the_package_resets_all_nodes_in_memory", async () => {
    const { out } = await outputOf(`
      const { default: load } = await import("./tests/another-realm.cjs");
      const clients = [new Client(), new Client("${MEMORY}/other")];
      for (const round of [1, 2]) {
        for (const client of clients) await client.using("job", { skip: true, minHold: 60_000 }, () => console.log("%s", round));
        load().testing.resetMemory();
      }`);
    assert.equal(out, "1\n1\n2\n2\n");
  });

  test("a_reset_without_nodes_logs_nothing_and_keeps_no_process_alive", async () => {
    const program = `import { testing } from "libredlock"; testing.resetMemory(); testing.resetMemory("${MEMORY}");`;
    const { out, error, code } = await run(program, { module: true });
    assert.deepEqual([out, error, code], ["", "", 0]);
  });

  test("only_the_addon_shares_the_locks_in_memory_with_worker_threads", async () => {
    const { out } = await outputOf(`
      const { Worker } = await import("node:worker_threads");
      await new Client().lock("job", { ttl: 60_000 });
      const program = 'new (require("libredlock").Client)().tryLock("job").then((lease) => console.log(Boolean(lease)))';
      new Worker(program, { eval: true, execArgv: [] });`);
    assert.equal(out, `${backend === "wasm"}\n`);
  });
});

test("the_compatibility_layers_share_the_locks_in_memory", async () => {
  const url = `${MEMORY}/${newName()}`;
  const [client, five, four] = [new Client(url), new Redlock([url], { retryCount: 0 }), new Redlock4([url], { retryCount: 0 })];
  const lock = await five.acquire(["job"], 60_000);
  assert.equal(await client.tryLock("job"), undefined);
  await assert.rejects(four.lock("job", 60_000));
  await lock.release();
  await (await four.lock("job", 60_000)).unlock();
  await Promise.all([client.close(), five.quit(), four.quit()]);
});

test("the_test_mode_takes_precedence_over_memory", async () => {
  const client = new Client(`${MEMORY}/${newName()}`);
  await client.lock("job", { ttl: 60_000 });
  try {
    testing.mode = "bypass";
    assert.ok(await client.tryLock("job"));
  } finally {
    testing.mode = undefined;
  }
  assert.equal(await client.tryLock("job"), undefined);
  await client.close();
});

test("a_reset_with_a_wrong_argument_empties_nothing", async () => {
  const name = newName();
  const url = `${MEMORY}/${name}`;
  const client = new Client(url);
  const lease = await client.lock(name, { ttl: 60_000 });
  for (const wrong of ["", "memory://", url + "x".repeat(2 << 20)]) {
    assert.throws(() => testing.resetMemory(wrong), { code: "INVALID" });
  }
  for (const wrong of [null, client, `${url}\0`]) {
    assert.throws(() => testing.resetMemory(/** @type {string} */ (wrong)), TypeError);
  }
  assert.throws(() => testing.lose(name), /in memory, use testing.resetMemory/);
  assert.equal(await client.tryLock(name), undefined);
  await lease.release();
  await client.close();
});
