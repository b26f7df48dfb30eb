import { debuglog } from "node:util";

import { sharedContext } from "./context";
import { setTimeout } from "./timers";

/** Explains waits and changes of leaders with NODE_DEBUG=libredlock. */
export const debug = debuglog("libredlock");

/** Warns the operator, in the way of Node.js: `--no-warnings` and listeners of `process` apply. */
export function warn(message: string): void {
  process.emitWarning(message, { type: "LockWarning" });
}

/** Like `warn`, at the end of the process, where the next tick that `emitWarning` waits for never comes. */
export function warnAtExit(message: string): void {
  process.emit("warning", Object.assign(new Error(message), { name: "LockWarning" }));
}

const REMEMBERED_MAX = 1000;
const remembered = new Set<string>();

/** Warns of a mistake in the program, which does not need repeating. */
export function warnOnce(message: string): void {
  if (!remembered.has(message) && remembered.size < REMEMBERED_MAX) {
    remembered.add(message);
    warn(message);
  }
}

/** How many warnings of one kind are shown in full within one period, and that period in milliseconds. */
const BURST = 5;
const PERIOD = 10_000;

/**
 * Returns a function for one of the package's own warnings that may concern thousands of locks at once. It shows the first few, and
 * counts the others. The library's limit cannot serve, because the test mode has no handle, and WebAssembly answers from a thread.
 *
 * @param what completes the summary, as in "12 more leaders were told to stop".
 */
export function summarised(what: string): (message: () => string) => void {
  let count = 0;
  const endPeriod = (): void => {
    if (count > BURST) {
      warn(`${count - BURST} more ${what} in the last ${PERIOD / 1000} s`);
    }
    count = 0;
  };
  return (message) => {
    if (++count === 1) {
      sharedContext.runInAsyncScope(() => setTimeout(endPeriod, PERIOD).unref());
    }
    if (count <= BURST) {
      warn(message());
    }
  };
}

/** Returns the message of anything that the program's code has thrown. */
export function messageOf(error: unknown): string {
  try {
    return String((error as Partial<Error> | undefined)?.message ?? error);
  } catch {
    return "an error that cannot be printed";
  }
}
