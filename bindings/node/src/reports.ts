// Passes the library's reports to the log. The library words and limits them, but only JavaScript knows which task holds a lock.
import { LEVEL_INFO, LEVEL_WARNING } from "./constants";
import type { Hold } from "./hold";
import { library } from "./load";
import { debug, summarised, warn } from "./log";
import type { LogReport } from "./native";
import { callSites } from "./stack";

/** How often the library is asked for reports, in milliseconds. */
export const REPORT_INTERVAL = 500;

/** How many functions may lie between the one that holds a lock and the call that waits for it. */
const DEPTH_MAX = 200;

const warnOfDeadlock = summarised("calls were waiting for their own lock");

export function logReport({ level, message }: LogReport, emit = warn): void {
  if (level === LEVEL_WARNING) {
    emit(message);
  } else if (level === LEVEL_INFO) {
    debug("%s", message);
  }
}

/**
 * The interim result of a lock call that is held up by leases of its own client. That is a deadlock only if the function that holds
 * the lock awaits this very call, which the async stack trace of the call shows. Unlike `AsyncLocalStorage`, this does not slow down
 * the program's promises, and does not blame a task that the holder has merely started.
 */
export class OwnLocksInTheWay {
  constructor(
    readonly name: string,
    readonly holds: (Hold | undefined)[],
    /** With a semaphore, one permit is enough to go on. */
    readonly needsOnlyOne: boolean,
    readonly result: Promise<Hold | OwnLocksInTheWay>,
  ) {}

  /** Call this from the async function that was waiting for the lock, and await what it returns. */
  check(): Promise<Hold | OwnLocksInTheWay> {
    const marks = this.holds.map((hold) => hold?.markTask());
    const awaiting = new Set<unknown>(callSites(DEPTH_MAX).map((site) => site.getFunctionName()));
    if (marks[this.needsOnlyOne ? "every" : "some"]((mark) => awaiting.has(mark))) {
      warnOfDeadlock(() => {
        const name = library().calls.quoteName(this.name);
        return `waiting for the lock ${name}, but the function that waits for it holds it itself: locks are not re-entrant`;
      });
    }
    return this.result;
  }
}
