// The adapter for tests/conformance/crossings, whose protocol tests/conformance/README.md describes: `crossings.mjs FORM NAME`.
import assert from "node:assert/strict";
import { createInterface } from "node:readline";

import { Client, LockError } from "libredlock";

const [EXTENSION, CLOSE_TIMEOUT] = [600_000, 1_000];
/** @type {Record<string, string>} */
const RESULTS = { LOST: "lost", CLOSED: "closed", NO_QUORUM: "unconfirmed", UNKNOWN: "unconfirmed" };

const [form = "", name = ""] = process.argv.slice(2);
const client = new Client();
const caller = new AbortController();

/** @param {Promise<unknown>} call */
async function report(call) {
  try {
    await call;
    console.log("result ok");
  } catch (error) {
    const result = error instanceof LockError ? RESULTS[error.code] : error === caller.signal.reason ? "aborted" : undefined;
    console.log("result", result ?? "error", String(error));
  }
}

/** @returns {Record<string, () => unknown>} */
function ordersOfCalls() {
  /** @type {import("libredlock").Lease} */
  let lease;
  return {
    acquire: () => report(client.lock(name, { autoExtend: false }).then((granted) => (lease = granted))),
    extend: () => report(lease.extend(EXTENSION)),
    release: () => report(lease.release()),
    "extend-token": () => report(client.extend(name, lease.token, EXTENSION)),
    "unlock-token": () => report(client.unlock(name, lease.token)),
    inspect: () => report(client.inspect(name).then(({ held }) => assert.ok(held))),
    "force-unlock": () => report(client.forceUnlock(name)),
  };
}

/**
 * Holds the lock in the given form, and runs `work` under it.
 * @param {(signal: AbortSignal, isHeld: () => boolean) => Promise<void>} work
 */
async function hold(work) {
  if (form === "block") {
    await client.using(name, { signal: caller.signal }, (signal, lease) => work(signal, () => lease.held));
  } else if (form === "leader") {
    await client.lead(name, { signal: caller.signal }, ({ signal }) => work(signal, () => !signal.aborted));
  } else {
    assert.equal(form, "lease");
    const lease = await client.lock(name);
    await work(lease.signal, () => lease.held);
    await lease.release();
  }
}

/** @returns {Record<string, () => unknown>} */
function ordersOfHold() {
  /** @type {{ signal: AbortSignal, isHeld: () => boolean, end: () => void }} */
  let running;
  void report(
    hold((signal, isHeld) => {
      console.log(running ? "result again" : "held");
      return new Promise((end) => (running = { signal, isHeld, end }));
    }),
  );
  const tell = () => running.signal.reason instanceof LockError && console.log("told");
  return {
    watch: () => (running.signal.aborted ? tell() : running.signal.addEventListener("abort", tell)),
    check: () => console.log("checked", running.isHeld() ? "held" : "lost"),
    "close-keep": () => client.close({ timeout: CLOSE_TIMEOUT }),
    "close-release": () => client.close({ release: true, timeout: CLOSE_TIMEOUT }),
    end: () => running.end(),
    cancel: () => {
      caller.abort();
      running.end();
    },
  };
}

const orders = form === "calls" ? ordersOfCalls() : ordersOfHold();
createInterface(process.stdin)
  .on("line", (order) => (orders[order] ?? assert.fail(`unknown order ${order}`))())
  .on("close", () => process.exit());
