// The choice between the addon and the WebAssembly module, and what only the module can meet.
import assert from "node:assert/strict";
import { test } from "node:test";

import { Turns } from "../lib/wasm/turns.js";
import { backend, newName, run, withClient } from "./support.mjs";

/** These tests choose for themselves: one run of them is enough. */
const once = { skip: backend === "wasm" };

/**
 * Returns the backend that has locked, or the error.
 * @param {string} before
 */
async function load(before, wanted = "") {
  const program = `${before};
    const client = new (require("libredlock").Client)({ nodeTimeout: 2000 });
    client.using("${newName()}", () => client.backend).catch((error) => error.message).then(console.log);`;
  const { out, error } = await run(program, { bare: true, env: { REDLOCK_BACKEND: wanted } });
  return (out + error).trim();
}

const pretend = (/** @type {string} */ name, /** @type {unknown} */ value) =>
  `Object.defineProperty(process, "${name}", { value: ${JSON.stringify(value)} });`;
const OLD_GLIBC = `process.dlopen = () => { throw new Error("libc.so.6: version \`GLIBC_9.34' not found") };`;
const NO_FILES = `require("node:fs").existsSync = () => false;`;

test("the_module_is_used_where_no_addon_fits", once, async () => {
  assert.equal(await load(""), "addon");
  assert.equal(await load("", "wasm"), "wasm");
  assert.equal(await load(pretend("arch", "riscv64")), "wasm");
  assert.equal(await load(OLD_GLIBC), "wasm");
});

test("what_is_missing_on_a_system_is_named", once, async () => {
  assert.match(await load(OLD_GLIBC, "addon"), /needs glibc 9.34 or newer, and this system has \d/);
  assert.match(await load(`${NO_FILES} process.report.getReport = () => ({ header: {} })`), /linux-[^/]*-musl\/redlock.node/);
  for (const arch of ["arm64", "x64"]) {
    assert.match(await load(NO_FILES + pretend("platform", "darwin") + pretend("arch", arch)), RegExp(`/darwin-${arch}/redlock.node`));
  }
  assert.match(await load(NO_FILES), /a bundler has copied only its JavaScript/);
  assert.match(await load(OLD_GLIBC + pretend("versions", { ...process.versions, bun: "1.0.0" })), /module needs Node.js/);
  assert.match(await load("", "native"), /REDLOCK_BACKEND is "addon" or "wasm"/);
});

test("after_a_pause_within_a_turn_timeouts_wait_for_the_sockets_but_not_for_ever", once, async () => {
  let refusals = 0;
  await new Promise((resolve) => {
    const turns = new Turns(() => {
      // As if each turn were paused for 300 ms after the sockets were read.
      if (turns.hasReadUntil(process.hrtime.bigint() + 300_000_000n)) {
        resolve(undefined);
      } else {
        refusals++;
      }
      return -1;
    });
    turns.soon();
  });
  assert.ok(refusals > 5 && refusals < 20, String(refusals));
});

test("sleep_counts_against_a_lease_although_the_wall_clock_has_not_seen_it", { skip: once.skip || process.platform !== "linux" }, async () => {
  // As after a sleep of an hour, in which the wall clock was set back by as much: only the uptime has grown.
  const inWorker = `const [os, { workerData }] = [require("node:os"), require("node:worker_threads")];
    const { uptime } = os;
    os.uptime = () => uptime() + Atomics.load(workerData.slept, 0);
    require("./lib/wasm/worker.js")`;
  const program = `
    const threads = require("node:worker_threads");
    const slept = new Int32Array(new SharedArrayBuffer(4));
    threads.Worker = class extends threads.Worker {
      constructor(_, options) { super(${JSON.stringify(inWorker)}, { ...options, workerData: { ...options.workerData, slept }, eval: true }) }
    };
    new (require("libredlock").Client)({ nodeTimeout: 2000 }).lock("${newName()}", 60_000).then((lease) => {
      const before = lease.held;
      Atomics.store(slept, 0, 3600);
      setTimeout(() => console.log(before, lease.held), 20);
    });`;
  const { out, error } = await run(program, { bare: true, env: { REDLOCK_BACKEND: "wasm" } });
  assert.equal(out, "true false\n", error);
});

for (const [what, fault] of [
  ["a_trap_of_the_module", `require("node:crypto").randomFillSync = () => { throw new Error("seeded") }`],
  ["the_end_of_the_thread_of_the_module", `throw new Error("seeded")`],
]) {
  test(
    `${what}_stops_the_holders_and_frees_no_lock`,
    once,
    withClient(async (client, name) => {
      const inWorker = `require("node:worker_threads").parentPort.on("message", () => { ${fault} }); require("./lib/wasm/worker.js")`;
      const program = `
        const threads = require("node:worker_threads");
        let worker;
        threads.Worker = class extends threads.Worker {
          constructor(_, options) { worker = super(${JSON.stringify(inWorker)}, { ...options, eval: true }) }
        };
        const client = new (require("libredlock").Client)(process.env.REDLOCK_NODES.split(","), { nodeTimeout: 2000 });
        client.lock("${name}", 60_000).then(async (lease) => {
          worker.postMessage("fail");
          try {
            for (;;) await client.using("${name}-2", () => undefined);
          } catch (error) {
            console.log(error.code, lease.held, lease.signal.aborted);
          }
        });`;
      const { out, error } = await run(program, { bare: true, env: { REDLOCK_BACKEND: "wasm" } });
      assert.equal(out, "CLOSED false true\n", error);
      assert.match(error, /LockWarning: a client is closed: .*seeded/);
      assert.ok((await client.inspect(name)).held);
    }),
  );
}
