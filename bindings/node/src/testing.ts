import { LockError } from "./errors";
import { library } from "./load";
import type { Failure } from "./native";
import { milliseconds, type Duration, type Name } from "./options";
import { lose } from "./pretend";

type Mode = "bypass" | "fail" | undefined;

let mode: Mode;

/** Lets a program run in tests without any server. */
export const testing = {
  /** For all clients of this thread. `"bypass"`: everybody gets every lock at once. `"fail"`: nobody gets one, without
   * waiting. `undefined`: as usual. */
  get mode(): Mode {
    return mode;
  },
  set mode(value: Mode) {
    if (!([undefined, "bypass", "fail"] as unknown[]).includes(value)) {
      throw new TypeError(`testing.mode is "bypass", "fail" or undefined, not ${String(value)}`);
    }
    mode = value;
  },
  /** Ends a lock that somebody holds in the test mode, as if its key had been deleted. */
  lose(name: Name): void {
    lose(name);
  },
  /** Deletes the locks in memory, including their minimum hold times and the runs of `once()`. It never touches a server. A holder
   * loses its lock as if the key had been deleted, and fencing tokens keep growing. With a `memory://per-process` URL, it empties only
   * that node. Any other URL throws a `LockError` with the code `INVALID`. */
  resetMemory(url?: string): void {
    throwIfFailed(library().calls.resetMemory(checkedUrl(url)));
  },
  /** Moves the clock of the nodes in memory forward, so that a test can call `once()` again "tomorrow". Locks and minimum hold times
   * expire as they would in that time, but no wait of a client ends sooner. It takes the same URL as `resetMemory`. */
  advanceMemory(by: Duration, url?: string): void {
    throwIfFailed(library().calls.advanceMemory(checkedUrl(url), milliseconds("the time", by)));
  },
};

function checkedUrl(url: unknown): string | undefined {
  if (url !== undefined && (typeof url !== "string" || url.includes("\0"))) {
    throw new TypeError("the URL of a node in memory is a string without NUL characters");
  }
  return url;
}

function throwIfFailed(failure: Failure | undefined): void {
  if (failure !== undefined) {
    throw LockError.from(failure);
  }
}
