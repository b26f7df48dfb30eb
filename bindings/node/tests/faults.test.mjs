import assert from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { Client } from "libredlock";

import { connected, lockOnce, newName, patient, signal, urls, until, warningsDuring, withServers } from "./support.mjs";

test(
  "a_killed_minority_changes_nothing_and_a_killed_majority_is_reported",
  withServers(5, async (urls, pids) => {
    const client = await connected({}, urls);
    signal(pids[0], "SIGKILL");
    signal(pids[3], "SIGKILL");
    const name = newName();
    assert.equal(await client.using(name, () => "done"), "done");
    const lease = await client.lock(name, { ttl: 60_000 });
    signal(pids[1], "SIGKILL");
    await until(() => client.stats().nodes.filter(({ isUp }) => isUp).length === 2);
    await assert.rejects(client.lock(`${name}-2`, { wait: 100 }), (/** @type {any} */ error) => {
      const outcomes = error.nodes.map((/** @type {import("libredlock").NodeOutcome} */ node) => node.outcome);
      return error.code === "NO_QUORUM" && outcomes.filter((/** @type {string} */ one) => one === "UNREACHABLE").length === 3;
    });
    await assert.rejects(client.ready({ timeout: 0 }), { code: "NO_QUORUM" });
    await assert.rejects(client.inspect(name), { code: "NO_QUORUM" });
    await assert.rejects(lease.release(), (/** @type {any} */ error) => ["NO_QUORUM", "UNKNOWN"].includes(error.code));
    await client.close();
  }),
);

test(
  "a_release_that_too_few_nodes_confirm_does_not_fail_the_body",
  withServers(3, async (urls, pids) => {
    const client = new Client(urls, { nodeTimeout: 300 });
    const body = async () => {
      signal(pids[0], "SIGSTOP");
      signal(pids[1], "SIGSTOP");
      return "done";
    };
    assert.equal(await client.using(newName(), { ttl: 60_000 }, body), "done");
    await client.close();
  }),
);

test(
  "a_wait_that_the_servers_do_not_end_is_explained",
  withServers(1, async (urls, pids) => {
    const client = new Client(urls, patient);
    await client.ready();
    signal(pids[0], "SIGKILL");
    const controller = new AbortController();
    const waits = [1, 2, 3].map(() => client.lock("reports", { signal: controller.signal }));
    const warnings = await warningsDuring(() => once(process, "warning"));
    assert.equal(warnings.length, 1);
    assert.match(String(warnings[0]), /^waiting for the lock "reports", .*node 1/);
    controller.abort();
    assert.ok((await Promise.allSettled(waits)).every((wait) => wait.status === "rejected"));
    await client.close();
  }),
);

test(
  "the_servers_may_start_after_the_program",
  withServers(1, async ([url], [pid]) => {
    signal(pid, "SIGSTOP");
    const client = new Client(String(url), { nodeTimeout: 2000, connectTimeout: 300 });
    const locking = client.lock(newName());
    await sleep(700);
    signal(pid, "SIGCONT");
    await (await locking).release();
    await client.close();
  }),
);

test("wrong_passwords_are_reported_at_once", async () => {
  await withServers(1, async ([url]) => {
    const client = new Client(String(url).replace("//", "//somebody:secret@"), patient);
    for (const call of [() => client.ready(), () => client.lock(newName())]) {
      await assert.rejects(call, (/** @type {any} */ error) => error.code === "CONFIG" && !error.message.includes("secret"));
    }
    await client.close();
  })();
});

test(
  "a_few_warnings_say_that_held_locks_cannot_be_extended",
  withServers(3, async (urls, pids) => {
    const client = await connected({}, urls);
    const leases = await Promise.all(Array.from({ length: 200 }, (_, i) => client.lock(`unlucky-${i}`, { ttl: 6_000, autoExtend: true })));
    pids.slice(1).forEach((pid) => signal(pid, "SIGKILL"));
    const warnings = await warningsDuring(async () => {
      await once(process, "warning");
      assert.ok(leases[0]?.held);
      await until(() => leases.every(({ signal }) => signal.aborted));
      await client.close({ release: true });
    });
    assert.match(String(warnings[0]), /^the lock "unlucky-\d+" could not be extended and ends in .*node 2/);
    assert.equal(warnings.filter((warning) => warning.includes("unless this changes")).length, 5);
    assert.ok(warnings.includes("195 more locks could not be extended in the last 10 s"), warnings.join("\n"));
  }),
);

// The master waits for half of the node timeout.
test("a_lock_that_no_replica_confirms_is_not_granted", () =>
  assert.rejects(lockOnce(String(urls[0]), { minReplicas: 1, nodeTimeout: 4_000 }, 0), { code: "NO_QUORUM", message: /0 of 1 replicas/ }));
