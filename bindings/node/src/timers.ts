// Clocks and timers that keep running while a test framework fakes time, because the keys on the servers expire in real time.
//
// Sinon, Vitest and node:test replace these functions after this file has been loaded. Jest may replace them earlier, but only in
// the globals of its sandbox.
import { performance } from "node:perf_hooks";
import timers from "node:timers";
import { runInThisContext } from "node:vm";

/** The globals of this thread, outside any sandbox. */
export const realGlobals = runInThisContext("globalThis") as typeof globalThis;

export const { setTimeout, clearTimeout, setInterval, clearInterval } = timers;

export const nextTick = realGlobals.process.nextTick.bind(undefined);

/** Milliseconds on the monotonic clock. Values from different threads cannot be compared. */
export const steadyNow = performance.now.bind(performance);

/** Nanoseconds on the monotonic clock that all threads share. */
export const sharedNow = realGlobals.process.hrtime.bigint.bind(undefined);

/** Milliseconds since 1970. */
export const wallNow = realGlobals.Date.now.bind(undefined);

/** The longest time for which `setTimeout` waits, in milliseconds. */
export const LONGEST_TIMEOUT = 2 ** 31 - 1;

/** Blocks the event loop. */
export function sleepNow(milliseconds: number): void {
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, milliseconds);
}

export function sleep(milliseconds: number): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, milliseconds));
}
