// The choice between the addon and the WebAssembly module, and what only the module can meet.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { createSocket } from "node:dgram";
import { setServers } from "node:dns/promises";
import { test } from "node:test";

import { resolveWithoutPool } from "../lib/wasm/resolve.js";
import { Turns } from "../lib/wasm/turns.js";
import { backend, newName, PACKAGE, run, temporary, urls, withClient } from "./support.mjs";

/** These tests choose for themselves: one run of them is enough. */
const once = { skip: backend === "wasm" };
const withModule = { skip: once.skip || (process.env["REDLOCK_TEST_BACKENDS"] === "addon" && "the module is stale: run `make wasm`") };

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
/** @param {string} libc the file of the C library that the process seems to use */
const linkedWith = (libc) => `const fs = require("node:fs"), { readFileSync } = fs;
  fs.readFileSync = (path, ...rest) => (path === "/proc/self/maps" ? "7f00-7f10 r-xp 0 08:01 7 ${libc}\\n" : readFileSync(path, ...rest));`;

test("the_module_is_used_where_no_addon_fits", withModule, async () => {
  assert.equal(await load(""), "addon");
  assert.equal(await load("", "wasm"), "wasm");
  assert.equal(await load(pretend("arch", "riscv64")), "wasm");
  assert.equal(await load(OLD_GLIBC), "wasm");
});

/** Runs a program with the module, and returns its output. @param {number} gibibytes of addresses @param {string} program */
function withAddresses(gibibytes, program) {
  const env = { ...process.env, REDLOCK_BACKEND: "wasm", REDIS_URL: urls[0] };
  const command = `ulimit -v ${gibibytes * 2 ** 20}; exec "$0" --input-type=module -e "$1"`;
  return String(execFileSync("sh", ["-c", command, process.execPath, `import { Client } from "libredlock"; ${program}`], { cwd: PACKAGE, env }));
}
const onLinux = { skip: withModule.skip || process.platform !== "linux" };

test("a_limit_of_the_host_is_named_with_its_cure", onLinux, () => {
  const program = `await new Client().using("${newName()}", () => "locked").catch((error) => error.message).then(console.log)`;
  assert.match(withAddresses(4, program), /cannot run: raise `ulimit -v`/);
});

test("the_nodes_in_memory_count_against_the_limit_of_addresses", onLinux, () => {
  const program = `
    process.on("warning", ({ message }) => console.log(message));
    await new Client("memory://per-process").using("a", () => undefined).catch(() => undefined);`;
  assert.match(withAddresses(8, program), /cannot run: raise `ulimit -v`/);
});

test("a_client_beyond_the_limit_of_addresses_does_not_harm_the_others", onLinux, () => {
  const program = `
    const open = [];
    const lock = async () => {
      const client = new Client({ nodeTimeout: 2000 });
      open.push({ client, lease: await client.lock("${newName()}-" + open.length, { ttl: 60_000 }) });
    };
    try {
      while (open.length < 10) await lock();
    } catch (error) {
      console.log(error.message);
    }
    // A closed client makes room for another one.
    await open.pop().client.close({ release: true, timeout: 10_000 });
    await lock();
    for (const { lease } of open) await lease.release();
    console.log("released");`;
  // With the larger limit, V8 adds guard regions.
  for (const gibibytes of [8, 32]) {
    assert.match(withAddresses(gibibytes, program), /cannot run: raise `ulimit -v`.*\nreleased\n$/);
  }
});

test("what_is_missing_on_a_system_is_named", once, async () => {
  assert.match(await load(OLD_GLIBC, "addon"), /needs glibc 9.34 or newer/);
  const onX64 = NO_FILES + pretend("platform", "linux") + pretend("arch", "x64");
  assert.match(await load(onX64 + linkedWith("/lib/ld-musl-x86_64.so.1")), /it has no \S*\/linux-x64-musl\/redlock.node;/);
  assert.match(await load(onX64 + linkedWith("/usr/lib64/libc-2.17.so")), /it has no \S*\/linux-x64\/redlock.node;/);
  for (const arch of ["arm64", "x64"]) {
    assert.match(await load(NO_FILES + pretend("platform", "darwin") + pretend("arch", arch)), RegExp(`/darwin-${arch}/redlock.node`));
  }
  assert.match(await load(NO_FILES), /a bundler has copied only its JavaScript/);
  assert.match(await load(OLD_GLIBC + pretend("versions", { ...process.versions, bun: "1.0.0" })), /module needs Node.js/);
  assert.match(await load("", "native"), /REDLOCK_BACKEND is "addon" or "wasm"/);
});

test("the_first_lock_does_not_wait_for_a_worker_thread_in_a_native_call", withModule, async () => {
  // The worker reads from a pipe that gets a line only after the lock. Opening its other end waits until the worker's command runs.
  for (const before of ["", OLD_GLIBC]) {
    const pipe = temporary()("pipe");
    const inWorker = `require("node:child_process").execFileSync("timeout", ["100", "head", "-1", ${JSON.stringify(pipe)}])`;
    const program = `${before}
      const fs = require("node:fs");
      require("node:child_process").execFileSync("mkfifo", [${JSON.stringify(pipe)}]);
      new (require("node:worker_threads").Worker)(${JSON.stringify(inWorker)}, { eval: true });
      fs.promises.open(${JSON.stringify(pipe)}, "w").then(async (writer) => {
        await new (require("libredlock").Client)().using("${newName()}", () => undefined);
        await writer.write("locked\\n");
        await writer.close();
      });`;
    const { error, code } = await run(program, { bare: true, env: { REDLOCK_BACKEND: "" } });
    assert.equal(code, 0, error);
  }
});

test("the_addon_is_found_by_a_process_that_may_read_only_its_package", once, async () => {
  const program = `const client = new (require("libredlock").Client)();
    client.using("${newName()}", () => console.log(client.backend));`;
  const { out, error } = await run(program, { bare: true, args: ["--permission", `--allow-fs-read=${PACKAGE}*`, "--allow-addons", "--allow-net"] });
  assert.equal(out, "addon\n", error);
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

test("sleep_counts_against_a_lease_although_the_wall_clock_has_not_seen_it", onLinux, async () => {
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

test("a_free_lock_that_ends_while_the_loop_is_busy_is_not_called_busy", withModule, async () => {
  const name = newName();
  const program = `
    const client = new (require("libredlock").Client)("${urls[0]}", { nodeTimeout: 2000 });
    client.tryLock("${name}", { ttl: 500, fence: true }).catch((error) => error.code).then(console.log);
    // The fencing counter outlasts the lock, so the loop cannot miss the grant.
    const untilGranted = "until redis-cli -u ${urls[0]} keys '*${name}*' | grep -q .; do sleep 0.05; done; sleep 1.5";
    queueMicrotask(() => require("node:child_process").execSync(untilGranted));`;
  const { out, error } = await run(program, { bare: true, env: { REDLOCK_BACKEND: "wasm" } });
  assert.equal(out, "NO_QUORUM\n", error);
});

test("the_release_of_a_short_lock_does_not_block_the_loop_although_the_call_has_a_signal", withModule, async () => {
  // Only the releases count. On a busy machine, the loop also blocks to check a grant that has arrived late.
  // The node timeout must be the default, because with any other, a release does not look at the lease's age.
  const program = `
    const client = new (require("libredlock").Client)("${urls[0]}");
    const { wait } = Atomics;
    let [waits, isReleasing] = [0, false];
    Atomics.wait = (...values) => ((waits += isReleasing), wait(...values));
    (async () => {
      for (let round = 0; round < 20; round++) {
        await client.using("${newName()}", { ttl: 60_000, signal: new AbortController().signal }, () => (isReleasing = true));
        isReleasing = false;
      }
      console.log(waits);
    })();`;
  const { out, error } = await run(program, { bare: true, env: { REDLOCK_BACKEND: "wasm" } });
  assert.equal(out, "0\n", error);
});

for (const [what, fault] of [
  ["a_trap_of_the_module", `require("node:crypto").randomFillSync = () => { throw new Error("seeded") }`],
  ["the_end_of_the_thread_of_the_module", `throw new Error("seeded")`],
]) {
  test(
    `${what}_stops_the_holders_and_frees_no_lock`,
    withModule,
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

test("a_host_name_is_resolved_while_the_thread_pool_is_busy", withModule, async () => {
  const program = `
    const [fs, pipe] = [require("node:fs"), ${JSON.stringify(temporary()("pipe"))}];
    require("node:child_process").execFileSync("mkfifo", [pipe]);
    fs.open(pipe, "r", () => undefined);
    const client = new (require("libredlock").Client)(process.env.REDIS_URL.replace("127.0.0.1", "localhost"), { nodeTimeout: 2000 });
    client.using("${newName()}", { wait: 20_000 }, () => "locked").catch(String).then(console.log).then(() => fs.openSync(pipe, "r+"));`;
  const { out, error } = await run(program, { bare: true, env: { REDLOCK_BACKEND: "wasm", UV_THREADPOOL_SIZE: "1" } });
  assert.equal(out, "locked\n", error);
});

test("without_the_pool_a_name_is_sought_in_the_hosts_file_and_then_in_the_search_domains", once, async (t) => {
  // A name server that knows one IPv4 address, and fails for one domain (RFC 1035, section 4.1).
  const server = createSocket("udp4", (query, { port }) => {
    const question = query.subarray(12, query.indexOf(0, 12) + 5);
    const name = question.toString("latin1").toLowerCase();
    const answer = name === "\x05redis\x03svc\x04test\0\0\x01\0\x01" ? [192, 12, 0, 1, 0, 1, 0, 0, 0, 0, 0, 4, 127, 0, 0, 3] : [];
    const header = [...query.subarray(0, 2), 0x81, name.includes("broken") ? 0x82 : 0x80, 0, 1, 0, answer.length > 0 ? 1 : 0, 0, 0, 0, 0];
    server.send(Buffer.from([...header, ...question, ...answer]), port, "127.0.0.1");
  });
  t.after(() => void server.close());
  await new Promise((resolve) => server.bind(0, "127.0.0.1", () => resolve(undefined)));
  setServers([`127.0.0.1:${server.address().port}`]);
  assert.deepEqual(await resolveWithoutPool("Redis.test", "\uFEFF# 127.0.0.9 redis.test\r\n127.0.0.2\tcache REDIS.test # ours\r\n", ""), ["127.0.0.2"]);
  assert.deepEqual(await resolveWithoutPool("redis", "", "search other.test svc.test\noptions ndots:5"), ["127.0.0.3"]);
  assert.deepEqual(await resolveWithoutPool("redis", "", "search broken.test svc.test"), []);
});
