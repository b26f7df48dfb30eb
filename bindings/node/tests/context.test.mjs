// The AsyncLocalStorage context in which listeners run.
import assert from "node:assert/strict";
import { AsyncLocalStorage, createHook } from "node:async_hooks";
import { test } from "node:test";

import { aborted, connected, newName, until } from "./support.mjs";

/** @type {AsyncLocalStorage<string>} */
const request = new AsyncLocalStorage();

test("a_loss_is_reported_in_the_context_of_its_holder_and_logged_in_none", async (t) => {
  /** @type {Record<string, string | undefined>} */
  const seen = {};
  const record = (/** @type {string} */ listener) => () => void (seen[listener] = request.getStore());
  const client = await request.run("first", () => connected({ observer: { lost: record("observer") } }));
  const operator = await connected();
  t.after(() => Promise.all([client.close(), operator.close()]));
  await request.run("first", () => client.lock(newName(), 600_000));
  process.once("warning", record("log"));

  const work = request.run("holder", () =>
    client.using(newName(), async (signal, lease) => {
      signal.addEventListener("abort", record("signal"));
      await operator.unlock(lease.name, lease.token);
      await aborted(signal);
      await until(() => "log" in seen);
    }),
  );

  await assert.rejects(work, { code: "LOST" });
  assert.deepEqual(seen, { observer: "holder", signal: "holder", log: undefined });
});

test("a_close_aborts_a_signal_in_the_context_of_its_holder", async () => {
  const client = await connected();
  /** @type {string | undefined} */
  let seen;

  const work = request.run("holder", () =>
    client.using(newName(), async (signal) => {
      signal.addEventListener("abort", () => (seen = request.getStore()));
      await request.run("closer", () => client.close());
    }),
  );

  await assert.rejects(work, { code: "CLOSED" });
  assert.equal(seen, "holder");
});

test("a_captured_context_does_not_look_like_an_open_handle", async (t) => {
  const client = await connected();
  t.after(() => client.close());
  const lease = await client.lock(newName(), 600_000);
  /** @type {{ hasRef?: () => boolean }[]} */
  const resources = [];

  const hook = createHook({ init: (_id, _type, _trigger, resource) => void resources.push(resource) }).enable();
  lease.signal.throwIfAborted();
  hook.disable();

  assert.deepEqual(resources.map((resource) => resource.hasRef?.()), [false]);
});
