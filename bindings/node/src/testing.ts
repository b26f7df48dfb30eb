import { LockError } from "./errors";
import { library } from "./load";
import { lose } from "./pretend";
import type { Name } from "./options";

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
  /** Deletes the locks in memory, including their minimum hold times. It never touches a server. A holder loses its lock as if the
   * key had been deleted, and fencing tokens keep growing. With a `memory://per-process` URL, it empties only that node. Any other
   * URL throws a `LockError` with the code `INVALID`. */
  resetMemory(url?: string): void {
    if (url !== undefined && (typeof url !== "string" || url.includes("\0"))) {
      throw new TypeError("testing.resetMemory() takes no argument, or a URL as a string without NUL characters");
    }
    const failure = library().calls.resetMemory(url);
    if (failure !== undefined) {
      throw LockError.from(failure);
    }
  },
};
