import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { aborted, connected, run, untilAwaited, untilReleased, warningsDuring, withClient } from "./support.mjs";

test(
  "the_signal_of_a_term_is_aborted_before_the_next_one_begins",
  withClient(async (client, name) => {
    let running = 0;
    const startJobs = (/** @type {import("libredlock").Term} */ { signal }) => {
      signal.addEventListener("abort", () => running--);
      return ++running;
    };
    assert.deepEqual(await Promise.all([client.lead(name, startJobs), client.lead(name, startJobs)]), [1, 1]);
  }),
);

test(
  "a_leader_may_await_the_close_of_its_own_client",
  withClient(async (client, name) => {
    assert.deepEqual(await warningsDuring(() => assert.rejects(client.lead(name, () => client.close()), { code: "CLOSED" })), []);
  }),
);

test(
  "cancelling_a_campaign_leaves_no_key",
  withClient(async (client, name) => {
    const holder = await connected();
    await holder.lock(name, 60_000);
    const controller = new AbortController();
    const leading = client.lead(name, { ttl: 60_000, signal: controller.signal }, () => assert.fail());
    await untilAwaited(name);
    controller.abort();
    await assert.rejects(leading, { name: "AbortError" });
    await holder.close({ release: true });
    await untilReleased(client, name);
  }),
);

test(
  "cancelling_a_leader_waits_for_its_body",
  withClient(async (client, name) => {
    const controller = new AbortController();
    let hasEnded = false;
    const leading = client.lead(name, { signal: controller.signal }, async (term) => {
      setTimeout(() => controller.abort(), 10);
      await aborted(term.signal);
      await sleep(100);
      hasEnded = true;
    });
    await assert.rejects(leading, { name: "AbortError" });
    assert.ok(hasEnded);
    await (await client.lock(name, { wait: 0 })).release();
  }),
);

test(
  "a_leader_whose_body_only_waits_keeps_the_process_alive",
  withClient(async (client, name) => {
    const program = `client.lead(name, { ttl: 900 }, (term) => new Promise(() => undefined))`;
    const leading = run(program, { name, args: ["-r", "./tests/exit-soon.cjs"] });
    assert.equal((await leading).code, 7);
    assert.ok(client);
  }),
);
