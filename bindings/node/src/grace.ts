// With the default timeouts, the library waits longer for a node that the quorum needs. An aborted call does not wait for that.
import { LockError } from "./errors";
import type { Hold } from "./hold";
import { follow, newController } from "./signals";
import { clearTimeout, setTimeout, steadyNow } from "./timers";

/** Releases a lock, and waits until the signal is aborted and the grace period is over. The release then finishes in the background. */
export function releaseWithinGrace(hold: Hold, signal: AbortSignal | undefined, grace: number | undefined): Promise<void> {
  if (!signal || grace === undefined) {
    return hold.release();
  }
  const isInTime = hold.peekRemaining() > 0;
  const release = hold.release();
  return new Promise((resolve, reject) => {
    const [until, stop] = [steadyNow() + grace, newController()];
    const giveUp = (): void => {
      if (isInTime) {
        // It is not cancelled, because the statistics would then never count it.
        reject(new LockError("UNKNOWN", "the call was aborted before the nodes had confirmed its release"));
      } else {
        hold.handle.cancelRelease(hold);
      }
    };
    let timer: NodeJS.Timeout | undefined;
    stop.signal.addEventListener("abort", () => (timer = setTimeout(giveUp, Math.max(0, until - steadyNow()))));
    const unfollow = follow(stop, signal);
    const cleanUp = (): void => {
      unfollow();
      clearTimeout(timer);
    };
    release.finally(cleanUp).then(resolve, reject);
  });
}
