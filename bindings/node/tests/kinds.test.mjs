import assert from "node:assert/strict";
import { AsyncLocalStorage } from "node:async_hooks";
import { test } from "node:test";

import { until, withClient } from "./support.mjs";

test(
  "a_multi_lock_has_its_first_name_and_any_order",
  withClient(async (client, name) => {
    const [a, b, c] = [`${name}-a`, `${name}-b`, `${name}-c`];
    const lease = await client.lock([a, b, a]);
    assert.equal(lease.name, a);
    await lease.release();
    // Opposite orders do not block each other.
    const turns = Array.from({ length: 20 }, (_, i) => client.using(i % 2 ? [a, b, c] : [c, b, a], () => i));
    assert.equal((await Promise.all(turns)).length, 20);
    await assert.rejects(client.lock([]), TypeError);
  }),
);

test(
  "a_waiting_writer_keeps_new_readers_out",
  withClient(async (client, name) => {
    const readers = await Promise.all([client.lock(name, { shared: true, ttl: 60_000 }), client.lock(name, { shared: true, ttl: 60_000 })]);
    const writing = client.lock(name);
    // New readers are refused as soon as the servers know of the writer.
    await until(async () => {
      const reader = await client.tryLock(name, { shared: true });
      await reader?.release();
      return reader === undefined;
    });
    await Promise.all(readers.map((reader) => reader.release()));
    await (await writing).release();
    await (await client.lock(name, { shared: true, wait: 5_000 })).release();
  }),
);

/**
 * Requests many locks, and aborts when it has the first. Returns the names of those that it has given up.
 * @param {import("libredlock").Client} client
 * @param {string} name
 */
async function giveUpLocks(client, name) {
  const controller = new AbortController();
  // More than the addon reports with one call: the first result ends the wait for locks that are already granted.
  const options = { ttl: 60_000, minHold: 60_000, wait: Infinity, signal: controller.signal };
  const locks = Array.from({ length: 400 }, (_, i) => client.lock(`${name}-${i}`, options));
  void locks[0]?.then(() => controller.abort());
  // Before the first `await`, because a rejection without a handler fails the test.
  const settled = Promise.allSettled(locks);
  // The loop sends the requests, and is then busy until all servers have answered.
  await new Promise(setImmediate);
  await new Promise(setImmediate);
  for (const end = performance.now() + 300; performance.now() < end; );
  return (await settled).flatMap(({ status }, i) => (status === "rejected" ? [`${name}-${i}`] : []));
}

test(
  "a_lock_that_its_caller_gave_up_keeps_no_interval",
  withClient(async (client, name) => {
    let given = await giveUpLocks(client, name);
    // If the thread of the WebAssembly module was held up, it reports all locks at once, before the abort.
    for (let round = 1; given.length === 0 && round < 20; round++) {
      given = await giveUpLocks(client, `${name}-round-${round}`);
    }
    assert.ok(given.length > 0);
    await Promise.all(given.map((name) => client.lock(name, { wait: 10_000 })));
  }),
);

test(
  "an_inspection_names_all_holders",
  withClient(
    async (client, name) => {
      for (const kind of [{ shared: true }, { limit: 3 }]) {
        const leases = [await client.lock(name, kind), await client.lock(name, kind)];
        const { holders } = await client.inspect(name);
        assert.deepEqual(holders.map(({ token }) => token).sort(), leases.map(({ token }) => token).sort());
        assert.ok(holders.every(({ holder, remaining = 0, nodeCount }) => holder === "web-3" && remaining > 0 && nodeCount >= 3));
        await Promise.all(leases.map((lease) => lease.release()));
      }
    },
    { label: "web-3" },
  ),
);

/**
 * Starts a writer, and waits until it keeps new readers out. Call it outside any reader.
 * @param {import("libredlock").Client} client
 * @param {string} name
 */
async function letWriterWait(client, name) {
  const written = client.using(name, () => "written");
  await until(async () => !(await client.using(name, { shared: true, skip: true }, () => true)));
  return { written };
}

test(
  "a_read_lock_inside_a_reader_passes_a_waiting_writer",
  withClient(async (client, name) => {
    const [outside, options] = [AsyncLocalStorage.snapshot(), { shared: true, wait: 20_000 }];
    const { written } = await client.using(name, options, async () => {
      const writer = await outside(letWriterWait, client, name);
      assert.equal(await client.tryLock([name, `${name}-not-held`], { shared: true }), undefined);
      assert.equal(await client.using(Buffer.from(name), options, () => client.using(name, options, () => "read")), "read");
      return writer;
    });
    assert.equal(await written, "written");
  }),
);

test(
  "a_read_lock_inside_several_readers_of_its_names_passes_a_waiting_writer",
  withClient(async (client, name) => {
    const [outside, options, other] = [AsyncLocalStorage.snapshot(), { shared: true, wait: 20_000 }, `${name}-other`];
    const { written } = await client.using(name, options, () =>
      client.using(other, options, async () => {
        const writer = await outside(letWriterWait, client, name);
        assert.equal(await client.using([name, other], options, () => "read"), "read");
        return writer;
      }),
    );
    assert.equal(await written, "written");
  }),
);

test(
  "a_nested_reader_that_outlives_its_outer_one_lets_nobody_pass",
  withClient(async (client, name) => {
    const [outside, entered, outerEnded] = [AsyncLocalStorage.snapshot(), Promise.withResolvers(), Promise.withResolvers()];
    const { inner } = await client.using(name, { shared: true }, async () => {
      const inner = client.using(name, { shared: true }, async () => {
        entered.resolve(undefined);
        await outerEnded.promise;
        const writer = await outside(letWriterWait, client, name);
        assert.equal(await client.tryLock(name, { shared: true }), undefined);
        return writer;
      });
      await entered.promise;
      return { inner };
    });
    outerEnded.resolve(undefined);
    assert.equal(await (await inner).written, "written");
  }),
);

test(
  "only_any_token_forces_a_key_that_may_be_data",
  withClient(async (client, name) => {
    (await client.lock(name, { token: "an order", ttl: 60_000 })).detach();
    await assert.rejects(client.forceUnlock(name), { code: "CONFIG", message: /use { anyToken: true }/ });
    assert.equal(await client.forceUnlock(name, { anyToken: true }), 1);
  }),
);
