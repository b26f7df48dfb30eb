// Times as a Temporal.Duration, and objects that are neither a time nor options.
import assert from "node:assert/strict";
import { test } from "node:test";

import { Client } from "libredlock";

import { connected, newName, urls, withClient } from "./support.mjs";

/** @param {number} count */
const minutes = (count) => Temporal.Duration.from({ minutes: count });

/** @param {number | undefined} remaining */
const inMinutes = (remaining) => Math.ceil(Number(remaining) / 60_000);

test(
  "a_duration_in_place_of_the_options_is_the_ttl",
  withClient(async (client, name) => {
    const lease = await client.lock(name, minutes(5));
    assert.equal(inMinutes(lease.remaining), 5);
    await lease.extend(minutes(10));
    assert.equal(inMinutes(lease.remaining), 10);
    await client.extend(name, lease.token, minutes(15));
    assert.equal(inMinutes((await client.inspect(name)).remaining), 15);
    await lease.release();

    assert.equal(await client.using(name, minutes(5), (_, { remaining }) => inMinutes(remaining)), 5);
    await assert.rejects(/** @type {any} */ (client).lock(name, minutes(5), { retryCount: 0 }), /second argument/);
  }),
);

test(
  "a_lease_with_a_duration_as_its_ttl_expires",
  withClient(async (client, name) => {
    await client.lock(name, { ttl: Temporal.Duration.from({ seconds: 2 }), maxHold: minutes(0) });
    assert.equal(await client.using(name, { wait: minutes(1) }, () => "free"), "free");
  }),
);

test("options_take_durations", async () => {
  const client = await connected({ defaultTtl: minutes(3), maxTtl: minutes(10), retryDelay: Temporal.Duration.from({ milliseconds: 50 }) });
  const name = newName();
  await client.ready({ timeout: minutes(1) });
  assert.equal(await client.using(name, { minHold: minutes(0) }, (_, { remaining }) => inMinutes(remaining)), 3);
  await client.using(name, { minHold: minutes(2), wait: minutes(1) }, () => undefined);
  assert.equal(await client.tryLock(name), undefined);
  await assert.rejects(client.lock(newName(), minutes(11)), { code: "INVALID", message: /maxTtl/ });
  await client.close({ timeout: minutes(1) });
});

test(
  "a_duration_must_have_a_fixed_length_that_is_not_negative",
  withClient(async (client, name) => {
    await assert.rejects(client.lock(name, Temporal.Duration.from({ months: 1 })), { code: "INVALID", message: /ttl has years, months or weeks/ });
    await assert.rejects(client.lock(name, { wait: minutes(-1) }), { code: "INVALID", message: /wait is -60000/ });
  }),
);

test(
  "built_in_objects_are_refused_as_options",
  withClient(async (client, name) => {
    const refusal = { name: "TypeError", message: /are an object such as/ };
    for (const value of /** @type {any[]} */ ([new Date(), Temporal.Now.instant(), AbortSignal.abort(), new Map(), [5_000], Promise.resolve({})])) {
      await assert.rejects(client.lock(name, value), refusal);
      await assert.rejects(client.using(name, value, assert.fail.bind(undefined, "it has run")), refusal);
      await assert.rejects(client.ready(value), refusal);
      assert.throws(() => new Client(urls, value), refusal);
    }

    class Settings {
      ttl = 300_000;
    }
    assert.equal(await client.using(name, new Settings(), (_, { remaining }) => inMinutes(remaining)), 5);
  }),
);
