import { hasCode } from "./errors";
import { messageOf, summarised } from "./log";
import type { Bytes } from "./native";
import { steadyNow } from "./timers";

/** Is told what happens to the locks of a client, for metrics and traces. Times are in milliseconds. The name of a lock on several
 * names is all of them, separated by ", ". The functions may be async, but nothing waits for them. Their errors
 * become warnings. Like the listeners of a lease's signal, they run in the `AsyncLocalStorage` context of the lock's holder. */
export interface Observer {
  /** A lock was acquired, after this wait. */
  acquired?: ((name: string, waited: number) => void) | undefined;
  /** A call ended without its lock, after this wait: the lock was busy, the wait timed out or was aborted, or the servers failed. It
   * is not called for an invalid argument or a closed client. */
  notAcquired?: ((name: string, waited: number, why: string) => void) | undefined;
  /** A lock was released or detached, after this time. */
  released?: ((name: string, held: number) => void) | undefined;
  /** A lock ended without having been released. */
  lost?: ((name: string, why: string) => void) | undefined;
}

/** What an observer is told about one lock. */
export class Report {
  readonly #name: string;
  readonly #since = steadyNow();
  #hasEnded = false;

  constructor(
    readonly observer: Observer,
    names: Bytes | readonly Bytes[],
    begun: number,
  ) {
    this.#name = nameOf(names);
    tell(() => observer.acquired?.(this.#name, this.#since - begun));
  }

  released(): void {
    this.#end(() => this.observer.released?.(this.#name, steadyNow() - this.#since));
  }

  lost(why: string): void {
    this.#end(() => this.observer.lost?.(this.#name, why));
  }

  /** A release has failed. One that too few nodes have confirmed is a release, too. */
  releaseFailed(error: unknown): void {
    if (hasCode(error, "LOST")) {
      this.lost((error as Error).message);
    } else {
      this.released();
    }
  }

  #end(call: () => unknown): void {
    if (!this.#hasEnded) {
      this.#hasEnded = true;
      tell(call);
    }
  }
}

/** Tells an observer that a call which began at this time has failed. */
export function reportNotAcquired(observer: Observer, names: Bytes | readonly Bytes[], begun: number, error: unknown): void {
  if (!hasCode(error, "INVALID", "CLOSED")) {
    tell(() => observer.notAcquired?.(nameOf(names), steadyNow() - begun, messageOf(error)));
  }
}

function nameOf(names: Bytes | readonly Bytes[]): string {
  return [names].flat().map(String).join(", ");
}

const warnOfObserver = summarised("calls of an observer failed");

function tell(call: () => unknown): void {
  try {
    const result = call();
    if (result !== undefined) {
      Promise.resolve(result).catch(onFailure);
    }
  } catch (error) {
    onFailure(error);
  }
}

function onFailure(error: unknown): void {
  warnOfObserver(() => `the observer of a client has failed: ${messageOf(error)}`);
}
