// With the default timeouts, an abort signal ends a call although the library would wait longer for the server.
import assert from "node:assert/strict";
import { describe, test } from "node:test";

import { Client } from "libredlock";

import { newProxy } from "./network.mjs";
import { newName, untilReleased } from "./support.mjs";

/** A patient call would outlast this pause. */
const PAUSE = 900;

/** @typedef {{ client: Client, name: string, options: { ttl: number, signal: AbortSignal }, stall: () => Promise<void> }} Stage */

/** Returns a clock that stands still while this process does, as in a garbage collection or on a busy machine. */
function newRunningClock() {
  let [last, total] = [performance.now(), 0];
  const read = () => {
    const now = performance.now();
    total += Math.min(now - last, 50);
    last = now;
    return total;
  };
  setInterval(read, 10).unref();
  return read;
}

/**
 * Returns whether the call has ended during the pause. `stall` pauses the server, and aborts the signal soon afterwards.
 * @param {(stage: Stage) => Promise<unknown>} call
 */
async function endsEarly(call, query = "", now = newRunningClock()) {
  const [proxy, name, limit] = [await newProxy(), newName(), new AbortController()];
  const client = new Client(proxy.url + query);
  let begun = NaN;
  const stall = async () => {
    begun = now();
    await proxy.pause(PAUSE);
    setTimeout(() => limit.abort(), 20);
  };
  try {
    await client.ready();
    await call({ client, name, options: { ttl: 60_000, signal: limit.signal }, stall });
    const took = now() - begun;
    await new Promise((resolve) => setTimeout(resolve, Math.max(0, PAUSE - took)));
    await untilReleased(client, name);
    return took < PAUSE;
  } finally {
    await client.close();
  }
}

const ABORTED = { name: "AbortError" };

/** @type {Record<string, (stage: Stage) => Promise<unknown>>} */
const CALLS = {
  a_single_attempt: ({ client, name, options, stall }) => stall().then(() => assert.rejects(client.tryLock(name, options), ABORTED)),
  the_release_after_finished_work: ({ client, name, options, stall }) => client.using(name, options, stall),
  the_release_after_aborted_work: ({ client, name, options, stall }) =>
    assert.rejects(client.using(name, options, (signal) => stall().then(() => rejectedBy(signal))), ABORTED),
  the_release_of_a_leader: ({ client, name, options, stall }) =>
    assert.rejects(client.lead(name, options, ({ signal }) => stall().then(() => rejectedBy(signal))), ABORTED),
};

/** @param {AbortSignal} signal */
const rejectedBy = (signal) => new Promise((_, reject) => signal.addEventListener("abort", () => reject(signal.reason)));

describe("an_abort", { concurrency: true }, () => {
  for (const [what, call] of Object.entries(CALLS)) {
    test(`ends_the_wait_for_${what}`, async () => assert.ok(await endsEarly(call)));
  }

  test("is_not_delayed_by_a_timeout_of_zero_in_the_url", async () => {
    assert.ok(await endsEarly(({ client, name, options, stall }) => client.using(name, options, stall), "?read_timeout=0"));
  });

  test("leaves_a_release_its_explicit_timeout", async () => {
    assert.ok(!(await endsEarly(({ client, name, options, stall }) => client.using(name, options, stall), "?timeout=4s", () => performance.now())));
  });
});
