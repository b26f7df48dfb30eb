// The layers for `redlock` at an exit and in outages. tests/compat compares them with their originals in short faults.
import assert from "node:assert/strict";
import { once } from "node:events";
import { connect, createServer } from "node:net";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { Redis } from "ioredis";

import Redlock from "libredlock/compat/redlock";

import { newName, run, signal, urls, withServers } from "./support.mjs";

/** @param {string} name */
async function exists(name) {
  const redis = new Redis(String(urls[0]));
  return (await redis.exists(name).finally(() => redis.disconnect())) === 1;
}

/** @param {() => Promise<unknown>} call @param {number} least @param {number} most */
async function failsAfter(call, least, most) {
  const begun = performance.now();
  await assert.rejects(call, { name: "ExecutionError" });
  const took = performance.now() - begun;
  assert.ok(least <= took && took < most, `${took} ms`);
}

test("an_unreleased_lock_outlives_its_process_and_quit", async () => {
  for (const layer of ["redlock", "redlock4"]) {
    for (const end of ["", "process.exit()", "throw new Error()", "await redlock.quit()"]) {
      const name = newName();
      const program = `import Redlock from "libredlock/compat/${layer}";
        const redlock = new Redlock([process.env.REDIS_URL]);
        await (await redlock.acquire(["${name}"], 60000)).extend(60000); ${end}`;
      await run(program, { module: true });
      assert.ok(await exists(name), `${layer}: ${end}`);
    }
  }
});

test("an_exit_still_frees_the_lock_of_using_and_finishes_a_release", async () => {
  const [used, released] = [newName(), newName()];
  const program = `import Redlock from "libredlock/compat/redlock";
    const redlock = new Redlock([process.env.REDIS_URL]);
    const lock = await redlock.acquire(["${released}"], 60000);
    await redlock.using(["${used}"], 60000, () => { lock.release(); process.exit(7); });`;
  assert.deepEqual([(await run(program, { module: true })).code, await exists(used), await exists(released)], [7, false, false]);
});

test("a_release_in_an_exit_listener_frees_only_its_lock", async () => {
  for (const [layer, end] of [["redlock", ""], ["redlock4", "process.exit()"]]) {
    const [released, kept] = [newName(), newName()];
    const program = `import Redlock from "libredlock/compat/${layer}";
      const redlock = new Redlock([process.env.REDIS_URL]);
      const lock = await redlock.acquire(["${released}"], 60000);
      await redlock.acquire(["${kept}"], 60000);
      process.on("exit", () => redlock.release(lock).catch(() => {})); ${end}`;
    await run(program, { module: true });
    assert.deepEqual(await Promise.all([released, kept].map(exists)), [false, true], layer);
  }
});

test("an_exit_listener_does_not_connect_for_a_lock_that_was_released", withServers(1, async (servers) => {
  const program = `import Redlock from "libredlock/compat/redlock";
    const redlock = new Redlock(["${servers[0]}"]);
    const locks = await Promise.all(Array.from({ length: 20 }, (_, i) => redlock.acquire(["job" + i], 60000)));
    await Promise.all(locks.slice(0, -1).map((lock) => lock.release()));
    process.on("exit", () => locks.forEach((lock) => lock.release().catch(() => {})));`;
  assert.equal((await run(program, { module: true })).code, 0);
  const redis = new Redis(String(servers[0]));
  const [keys, stats] = await Promise.all([redis.keys("job*"), redis.info("stats")]).finally(() => redis.disconnect());
  assert.deepEqual(keys, []);
  assert.ok(Number(/total_connections_received:(\d+)/.exec(stats)?.[1]) < 15, stats);
}));

test("a_release_after_quit_is_no_success", async () => {
  const redlock = new Redlock([String(urls[0])]);
  const lock = await redlock.acquire([newName()], 60_000);
  await redlock.quit();
  await assert.rejects(lock.release(), { code: "CLOSED" });
});

test("a_call_in_a_stall_ends_with_its_lock_or_after_five_seconds", withServers(1, async (servers, [pid]) => {
  const redlock = new Redlock(servers);
  const [long, short] = [await redlock.acquire(["long"], 60_000), await redlock.acquire(["short"], 3_000)];
  signal(pid, "SIGSTOP");
  await Promise.all([failsAfter(() => short.extend(60_000), 1_500, 4_500), failsAfter(() => long.release(), 4_800, 6_900)]);
  await redlock.quit();
}));

test("a_call_outlasts_a_stall_while_one_of_three_servers_hangs", withServers(3, async (servers, [first, second]) => {
  signal(first, "SIGSTOP");
  const redlock = new Redlock(servers);
  const [one, other] = [await redlock.acquire(["one"], 60_000), await redlock.acquire(["two", "three"], 60_000)];
  // Until the first attempt to connect has timed out, the confirmation of a release would wait for that server.
  await sleep(5_500);
  signal(second, "SIGSTOP");
  const [longer] = await Promise.all([one.extend(120_000), other.release(), sleep(2_500).then(() => signal(second, "SIGCONT"))]);
  assert.ok(longer.expiration > Date.now() + 60_000);
  await redlock.quit();
}));

for (const code of ["LOADING", "CLUSTERDOWN", "TRYAGAIN", "BUSY"]) {
  test(`only_a_refusal_that_passes_by_itself_is_repeated: ${code}`, async (context) => {
    const real = new URL(String(urls[0]));
    let isRefusing = false;
    const proxy = createServer((client) => {
      const server = connect(Number(real.port), real.hostname).on("error", () => undefined);
      server.pipe(client);
      client.on("data", (data) => (isRefusing ? client.write(`-${code} not now\r\n`) : server.write(data)));
      client.on("error", () => undefined).on("close", () => server.destroy());
    }).listen(0, "127.0.0.1");
    context.after(() => proxy.close());
    await once(proxy, "listening");
    const { port } = /** @type {import("node:net").AddressInfo} */ (proxy.address());
    const redlock = new Redlock([`redis://127.0.0.1:${port}`]);
    context.after(() => redlock.quit());
    const lock = await redlock.acquire([newName()], 60_000);

    isRefusing = true;
    const [extension] = await Promise.allSettled([lock.extend(60_000), sleep(2_000).then(() => (isRefusing = false))]);
    assert.equal(extension.status, code === "BUSY" ? "rejected" : "fulfilled");
  });
}

test("quit_ends_a_repeated_call", withServers(1, async (servers, [pid]) => {
  const redlock = new Redlock(servers);
  const lock = await redlock.acquire(["job"], 60_000);
  signal(pid, "SIGKILL");
  await Promise.all([failsAfter(() => lock.extend(60_000), 250, 3_000), sleep(300).then(() => redlock.quit())]);
}));

test("a_client_that_gives_up_early_makes_the_layer_do_so", withServers(1, async ([url = ""], [pid]) => {
  const locks = await Promise.all([{ enableOfflineQueue: false }, { maxRetriesPerRequest: 1 }, { commandTimeout: 200 }].map((options) =>
    new Redlock([new Redis(url, { ...options, lazyConnect: true })], { retryCount: 0 }).acquire([newName()], 60_000)));
  signal(pid, "SIGKILL");
  await Promise.all(locks.map((lock) => failsAfter(() => lock.extend(60_000), 0, 3_000)));
}));
