// The same tests for the original package `redlock` and for libredlock/compat/redlock.
import assert from "node:assert/strict";
import { readdirSync } from "node:fs";
import { createRequire } from "node:module";
import { test } from "node:test";

import { Redis } from "ioredis";
import { createClient } from "redis";
import { Mutex } from "redis-semaphore";

import { Client } from "libredlock";
import Redlock from "libredlock/compat/redlock";
import Redlock4 from "libredlock/compat/redlock4";

import { newProxy } from "./network.mjs";
import { newName, patient, patientUrls, run, until, urls } from "./support.mjs";

const require = createRequire(import.meta.url);
// Not by its literal name: the types of this package cannot be found through its `exports`.
const { default: Original } = require(String("redlock"));

/** @typedef {typeof import("libredlock/compat/redlock").default} Class */
const packages = /** @type {[string, Class][]} */ ([
  ["redlock", Original],
  ["libredlock", Redlock],
]);

/** @param {Class} Class
 * @param {(redlock: Redlock, name: string, clients: Redis[]) => Promise<void>} body */
async function withRedlock(Class, body) {
  const clients = urls.map((url) => new Redis(url));
  const redlock = new Class(clients);
  try {
    await body(redlock, newName(), clients);
  } finally {
    await redlock.quit();
  }
}

for (const [what, Class] of packages) {
  test(`${what}: without_retries_split_votes_end_the_call`, () =>
    withRedlock(Class, async (redlock, name, clients) => {
      await Promise.all(clients.slice(2).map((client, rival) => client.set(name, rival, "PX", 60_000)));
      const last = clients[4];
      assert.ok(last);
      const monitor = await last.monitor();
      /** @type {string[][]} */
      const commands = [];
      monitor.on("monitor", (_, /** @type {string[]} */ words) => commands.push(words));
      try {
        await assert.rejects(redlock.acquire([name], 5_000, { retryCount: 0 }), { name: "ExecutionError" });
        await last.echo(`${name} end`);
        await until(() => commands.some((words) => words.includes(`${name} end`)));
        const tokens = commands.filter(([verb, key]) => /^set$/i.test(String(verb)) && key === name).map((words) => words[2]);
        assert.ok(tokens.length <= 1, tokens.join());
      } finally {
        monitor.disconnect();
      }
    }));

  test(`${what}: a_lock_excludes_others_until_it_is_released`, () =>
    withRedlock(Class, async (redlock, name) => {
      const lock = await redlock.acquire([name], 60_000);
      assert.ok(lock.expiration > Date.now() + 50_000 && lock.expiration <= Date.now() + 60_000);
      assert.deepEqual([lock.resources, typeof lock.value, lock.attempts.length], [[name], "string", 1]);
      /** @type {Error[]} */
      const errors = [];
      redlock.on("error", (error) => errors.push(error));
      const error = await redlock.acquire([name], 5_000, { retryCount: 0 }).catch((/** @type {any} */ error) => error);
      const refusal = await error.attempts[0];
      assert.ok(error.name === "ExecutionError" && refusal.votesAgainst.size >= refusal.quorumSize);
      assert.ok(errors.length >= 3 && errors.every((error) => error.name === "ResourceLockedError"));
      const next = redlock.acquire([name], 5_000, { retryCount: -1 });
      const { attempts } = await lock.release();
      const stats = await attempts[0];
      assert.ok(stats && stats.votesFor.size >= stats.quorumSize && stats.membershipSize === urls.length);
      await (await next).release();
    }));

  test(`${what}: each_of_several_callers_learns_that_the_lock_is_held`, () =>
    withRedlock(Class, async (redlock, name) => {
      const lock = await redlock.acquire([name], 60_000);
      redlock.on("error", (error) => assert.equal(error.name, "ResourceLockedError"));
      const calls = Array.from({ length: 5 }, () => redlock.acquire([name], 5_000, { retryCount: 2, retryDelay: 50 }));
      for (const call of await Promise.allSettled(calls)) {
        assert.ok(call.status === "rejected" && call.reason.name === "ExecutionError");
        const { votesAgainst, quorumSize } = await call.reason.attempts[0];
        assert.ok(votesAgainst.size >= quorumSize);
      }
      await lock.release();
    }));

  test(`${what}: an_extension_replaces_the_lock`, () =>
    withRedlock(Class, async (redlock, name) => {
      const lock = await redlock.acquire([name], 10_000);
      const longer = await lock.extend(60_000);
      assert.equal(lock.expiration, 0);
      assert.ok(longer.expiration > Date.now() + 50_000 && longer.value === lock.value);
      await assert.rejects(lock.extend(5_000), { message: "Cannot extend an already-expired lock." });
      await longer.release();
    }));

  test(`${what}: the_release_of_a_lock_that_has_ended_is_refused`, () =>
    withRedlock(Class, async (redlock, name, clients) => {
      /** @type {Error[]} */
      const errors = [];
      redlock.on("error", (error) => errors.push(error));
      const lock = await redlock.acquire([name], 200, { retryCount: -1 });
      await until(async () => !(await Promise.all(clients.map((client) => client.exists(name)))).includes(1));
      await assert.rejects(lock.release(), { name: "ExecutionError" });
      assert.ok(errors.length >= 3 && errors.every((error) => error.name === "ResourceLockedError"));
    }));

  test(`${what}: a_list_of_no_names_excludes_nobody`, () =>
    withRedlock(Class, async (redlock) => {
      assert.equal(await redlock.using([], 5_000, async () => redlock.using([], 5_000, async () => "done")), "done");
    }));

  test(`${what}: a_number_or_an_id_object_is_a_name`, () =>
    withRedlock(Class, async (redlock, name, clients) => {
      for (const id of [process.pid, { toString: () => name }]) {
        const lock = await redlock.acquire([/** @type {any} */ (id)], 60_000);
        assert.ok((await Promise.all(clients.map((client) => client.get(String(id))))).includes(lock.value));
        await (await lock.extend(60_000)).release();
      }
    }));

  test(`${what}: a_routine_runs_with_a_lock_that_extends_itself`, () =>
    withRedlock(Class, async (redlock, name, clients) => {
      const result = await redlock.using([name], 3_000, { automaticExtensionThreshold: 2_500 }, async (signal) => {
        const expiry = async () => Date.now() + Math.max(...(await Promise.all(clients.map((client) => client.pttl(name)))));
        const first = await expiry();
        await until(async () => signal.aborted || (await expiry()) > first + 400);
        assert.equal(signal.aborted, false);
        return "done";
      });
      assert.equal(result, "done");
      await assert.rejects(redlock.using([name], 500, async () => undefined), /automaticExtensionThreshold/);
      await assert.rejects(redlock.acquire([name], 0.5), /integer/);
    }));
}

test("an_instance_for_each_request_opens_no_connections", async () => {
  const redis = new Redis(String(urls[0]));
  const first = new Redlock([redis]);
  await first.using([newName()], 5_000, async () => undefined);
  const before = readdirSync("/proc/self/fd").length;
  for (let i = 0; i < 50; i++) {
    await new Redlock([redis]).using([newName()], 5_000, async () => undefined);
  }
  assert.ok(readdirSync("/proc/self/fd").length <= before);
  const url = new Redlock([String(urls[0])]);
  await url.quit();
  await url.quit();
  await (await first.acquire([newName()], 5_000)).release();
  await first.quit();
});

test("version_4_has_callbacks_and_extends_a_lock_in_place", async () => {
  const [redlock, name] = [new Redlock4(patientUrls, { retryCount: 1, retryDelay: 50 }), newName()];
  redlock.on("clientError", (error) => assert.fail(error));
  const lock = await redlock.lock(name, 5_000);
  for (const ttl of [10_000, 20_000]) {
    assert.equal(await lock.extend(ttl), lock);
    assert.ok(lock.expiration > Date.now() + ttl / 2);
  }
  await assert.rejects(redlock.acquire([name], 5_000), (error) => error instanceof Redlock4.LockError);
  const refusal = await new Promise((resolve) => void redlock.lock(name, 5_000, resolve));
  assert.ok(refusal instanceof Redlock4.LockError);
  // As another process does that knows the value.
  await new Redlock4.Lock(redlock, name, lock.value, lock.expiration).unlock();
  await redlock.lockWithOptions(name, 5_000, { retryCount: 0 }).then((lock) => redlock.release(lock));
  await new Promise((resolve) => void redlock.quit(resolve));
});

test("version_4_takes_a_time_as_text_and_refuses_what_is_no_name", async () => {
  const redlock = /** @type {any} */ (new Redlock4(patientUrls));
  const lock = await redlock.lock(-process.pid, "20000");
  assert.ok((await lock.extend("60000")).expiration > Date.now() + 30_000);
  await new Redlock4.Lock(redlock, lock.resource, lock.value, lock.expiration).unlock();
  await assert.rejects(redlock.lock(newName(), "soon"), /integer value in milliseconds/);
  for (const wrong of [undefined, null, {}]) {
    await assert.rejects(redlock.lock(wrong, 5_000), TypeError);
  }
  await redlock.quit();
});

test("es_modules_and_commonjs_export_the_same_names", async () => {
  for (const name of ["libredlock", "libredlock/compat/redlock", "libredlock/compat/redlock4"]) {
    const module = await import(name);
    assert.deepEqual(Object.entries(require(name)).filter(([key, value]) => module[key] !== value), []);
  }
});

test("both_packages_exclude_each_other", () =>
  withRedlock(Original, (original, name) =>
    withRedlock(Redlock, async (ours) => {
      for (const [holder, other] of [
        [original, ours],
        [ours, original],
      ]) {
        const lock = await holder?.acquire([name, `${name}-2`], 5_000);
        await assert.rejects(async () => other?.acquire([`${name}-3`, name], 5_000, { retryCount: 0 }), { name: "ExecutionError" });
        await lock?.release();
      }
    }),
  ));

test("locks_of_redis_semaphore_and_of_this_package_exclude_each_other", async () => {
  const name = newName();
  const redis = new Redis(String(urls[0]));
  const client = new Client(String(urls[0]), { ...patient, keyPrefix: "mutex:" });
  const mutex = new Mutex(redis, name, { acquireAttemptsLimit: 1 });
  await mutex.acquire();
  assert.equal(await client.tryLock(name), undefined);
  await mutex.release();
  await client.using(name, () => assert.rejects(mutex.acquire(), /timeout/i));
  await client.close();
  redis.disconnect();
});

test("the_servers_are_urls_or_clients_of_any_package", async () => {
  const url = new URL(String(urls[0]));
  const clients = [
    new Redis(Number(url.port), { keyPrefix: "" }),
    createClient({ url: url.href }),
    createClient({ socket: { host: url.hostname, port: Number(url.port) } }),
    url.href,
  ];
  for (const client of clients) {
    if (typeof client === "object" && "connect" in client && !(client instanceof Redis)) {
      await client.connect();
    }
    const redlock = new Redlock([/** @type {string} */ (client)]);
    await (await redlock.lock(newName(), 5_000)).release();
    await redlock.quit();
  }
  assert.throws(() => new Redlock([]), /at least one/);
  assert.throws(() => new Redlock([/** @type {any} */ ({})]), TypeError);
});

test("programs_change_only_the_name_of_the_package", async () => {
  const program = `
    const { default: Redlock, ResourceLockedError } = require("redlock");
    const Redis = require("ioredis");
    const client = new Redis(process.env.REDIS_URL);
    const redlock = new Redlock([client], { driftFactor: 0.01, retryCount: 10, retryDelay: 200, retryJitter: 200 });
    redlock.on("error", (error) => { if (!(error instanceof ResourceLockedError)) console.error(error); });
    (async () => {
      let lock = await redlock.acquire(["a"], 5000);
      lock = await lock.extend(5000);
      await lock.release();
      console.log("done");
      await redlock.quit();
    })();`;
  for (const code of [program, program.replace('"redlock"', '"libredlock/compat/redlock"')]) {
    assert.deepEqual(await run(code, { bare: true }), { out: "done\n", error: "", code: 0 });
  }
});

test("the_layer_awaits_a_slow_connection", async () => {
  const proxy = await newProxy();
  await proxy.pause(800);
  const [redlock, name] = [new Redlock([proxy.url], { retryCount: 0 }), newName()];
  try {
    assert.deepEqual((await redlock.acquire([name], 30_000)).resources, [name]);
  } finally {
    await redlock.quit();
  }
});
