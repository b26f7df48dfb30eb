// With the default timeouts, the library waits longer for a node that the quorum needs. An aborted call does not wait for that.
import { hasCode, LockError } from "./errors";
import type { Hold } from "./hold";
import { messageOf } from "./log";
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

/** The grace period of a run's release if the node timeout is set, in milliseconds. That timeout does not end such a release. */
const RUN_GRACE = 1000;

/**
 * Releases the lock of a scheduled job. The library waits until the end of the run is recorded, for up to an interval, so any of
 * these signals ends that wait after the grace period. The release then finishes in the background.
 */
export async function releaseRun(hold: Hold, grace = RUN_GRACE, ...signals: (AbortSignal | undefined)[]): Promise<void> {
  const [release, until, stop] = [hold.release(), steadyNow() + grace, newController()];
  let timer: NodeJS.Timeout | undefined;
  stop.signal.addEventListener("abort", () => (timer = setTimeout(() => hold.handle.cancelRelease(hold), Math.max(0, until - steadyNow()))));
  const unfollow = follow(stop, ...signals);
  try {
    await release;
  } catch (error) {
    // The job is over, so a server that refuses to record that must not fail it.
    throw hasCode(error, "CONFIG") ? new LockError("UNKNOWN", messageOf(error)) : error;
  } finally {
    unfollow();
    clearTimeout(timer);
  }
}
