// When the keys of a lease that has ended are deleted, and when they are not.
import assert from "node:assert/strict";
import { after, describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { Redis } from "ioredis";

import { aborted, connected, until, urls, withClient } from "./support.mjs";

const admins = urls.map((url) => new Redis(url));
after(() => admins.forEach((admin) => admin.disconnect()));

/** @param {string} name */
const keyCount = async (name) => (await Promise.all(admins.map((admin) => admin.exists(name)))).filter(Boolean).length;

/**
 * Deletes the keys of a majority, and returns when the lease has noticed it and a release would have arrived.
 * @param {import("libredlock").Lease} lease
 */
async function loseMajority(lease) {
  const name = String(lease.name);
  await until(async () => (await keyCount(name)) === urls.length);
  await Promise.all(admins.slice(0, 3).map((admin) => admin.del(name)));
  await lease.extend().catch(() => undefined);
  await aborted(lease.signal);
  await sleep(200);
}

describe("ended_leases", { concurrency: true }, () => {
  test(
    "a_lost_lease_keeps_its_other_keys_until_its_function_has_ended_even_if_the_client_is_closed",
    withClient(async (client, name) => {
      const working = client.using(name, 60_000, async (_, lease) => {
        await loseMajority(lease);
        await client.close();
        await sleep(200);
        assert.equal(await keyCount(name), 2);
      });
      await assert.rejects(working, { code: "LOST" });
      await until(async () => (await keyCount(name)) === 0);
    }),
  );

  for (const end of ["release", "close"]) {
    test(
      `a_lost_lease_without_a_function_keeps_its_other_keys_until_${end}`,
      withClient(async (client, name) => {
        const lease = await client.lock(name, 60_000);
        await loseMajority(lease);
        assert.equal(await keyCount(name), 2);
        await (end === "close" ? client.close({ release: true }) : assert.rejects(lease.release(), { code: "LOST" }));
        await until(async () => (await keyCount(name)) === 0);
      }),
    );
  }

  test(
    "a_lock_that_a_worker_has_extended_outlives_the_lease_that_ran_out",
    withClient(async (worker, name) => {
      const web = await connected();
      const lease = await web.lock(name, 3_000);
      await worker.extend(name, lease.token, 60_000);
      await aborted(lease.signal);
      await sleep(200);
      await web.close();
      await sleep(200);
      assert.equal((await worker.inspect(name)).token, lease.token);
      assert.equal(await worker.tryLock(name), undefined);
    }),
  );

  test(
    "a_function_that_outlasts_the_close_of_its_client_keeps_its_lock",
    withClient(async (other, name) => {
      const stubborn = await connected();
      const work = stubborn.using(name, { ttl: 3_000 }, async (_, lease) => {
        await stubborn.close();
        await assert.rejects(lease.extend(), { code: "CLOSED" });
        assert.equal(await other.tryLock(name, { wait: 4_000 }), undefined);
      });
      await assert.rejects(work, { code: "CLOSED" });
    }),
  );
});
