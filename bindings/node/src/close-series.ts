import { nextTick } from "./timers";

/**
 * Closes of one or more clients that a program calls together, or one directly after the other. It has done no work in
 * between, so a release by the same code is no error, although one of these closes has already released the lock.
 */
export class CloseSeries {
  /** The series whose code has run last. */
  static #latest: CloseSeries | undefined;
  /** Whether the code that runs now has called one of these closes or waited for one, and has waited for nothing else since. */
  isRunning = false;

  /** Returns the series of a close that is being called. Call it before that close aborts any signal. */
  static join(): CloseSeries {
    const series = CloseSeries.#latest?.isRunning ? CloseSeries.#latest : new CloseSeries();
    series.#run();
    // This comes after the caller's synchronous code, and before the work that the aborted signals resume.
    void Promise.resolve().then(() => (series.isRunning = false));
    return series;
  }

  /** Called when one of the closes has ended. */
  resume(): void {
    this.#run();
    // The next tick comes after the code that awaits the close, and before any timer or I/O can resume other work.
    nextTick(() => (this.isRunning = false));
  }

  #run(): void {
    this.isRunning = true;
    CloseSeries.#latest = this;
  }
}
