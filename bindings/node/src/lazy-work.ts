// Warns of a function that only describes its work. A generator or an Observable runs when it is consumed, after the release.
import { types } from "node:util";

import { warnOnce } from "./log";

/**
 * Checks the result of one function. Create it just before the call, and await the function's promise directly.
 *
 * A function that has awaited something gets no warning. It has probably done its work, and only wraps the outcome, as in
 * `of(await save())`.
 */
export class LazyWorkCheck {
  #hasAwaited = false;

  constructor() {
    // The caller has an immediate result after one microtask, and any other result after at least two.
    void Promise.resolve().then().then(() => (this.#hasAwaited = true));
  }

  warnIfLazy(result: unknown): void {
    if (this.#hasAwaited) {
      return;
    }
    if (types.isGeneratorObject(result)) {
      warnOnce("a function has returned a generator, whose body runs after the lock is released: iterate over it inside the function");
    } else if (isColdObservable(result)) {
      warnOnce("a function has returned an Observable, whose work begins after the lock is released: return lastValueFrom(observable)");
    }
  }
}

/** Runs no getter or proxy trap. Stores and Redis clients can subscribe but lack `forEach`, and a Subject has no work to begin. */
function isColdObservable(value: unknown): boolean {
  if (typeof value !== "object" || value === null || types.isProxy(value) || !("subscribe" in value)) {
    return false;
  }
  const symbol = (Symbol as { observable?: symbol }).observable;
  const isObservable = "@@observable" in value || (symbol !== undefined && symbol in value);
  return isObservable && "forEach" in value && !("next" in value);
}
