// A timer or a connection keeps the AsyncLocalStorage context of the request that happened to create it, although it serves them all.
import { AsyncResource } from "node:async_hooks";

class Context extends AsyncResource {
  /** Tells Jest's `--detectOpenHandles` that this resource does not keep the process alive. */
  hasRef(): boolean {
    return false;
  }
}

/** Returns the current context, in which later callbacks can run. */
export function captureContext(): AsyncResource {
  return new Context("libredlock");
}

/** For work that belongs to no request. Node.js offers no empty context, so this is the one in which the package was loaded. */
export const sharedContext = captureContext();
