import { setMaxListeners } from "node:events";

/** Makes the controller of a signal that a program may pass to any number of calls. */
export function newController(): AbortController {
  const controller = new AbortController();
  setMaxListeners(0, controller.signal);
  return controller;
}

/** Aborts `stop` with the first of these signals. Returns what ends this. */
export function follow(stop: AbortController, ...signals: (AbortSignal | undefined)[]): () => void {
  const abort = (event: Event): void => stop.abort((event.target as AbortSignal).reason);
  for (const signal of signals) {
    if (signal?.aborted) {
      stop.abort(signal.reason);
    }
    signal?.addEventListener("abort", abort, { once: true });
  }
  return () => signals.forEach((signal) => signal?.removeEventListener("abort", abort));
}

/** Whether the program has aborted a signal because it is stopping. A timeout only says that the work took too long. */
export function isStopRequested(signal: AbortSignal | undefined): boolean {
  return signal?.aborted === true && (signal.reason as Partial<Error> | null)?.name !== "TimeoutError";
}
