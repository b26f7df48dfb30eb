import { NO_LIMIT } from "./constants";
import { hasCode, LockError } from "./errors";
import { callBody } from "./lazy-work";
import { throwUnlessRepeated, type Lease } from "./lease";
import { debug, summarised } from "./log";
import { OVERDUE } from "./native";
import { count, type Duration, type LockOptions } from "./options";
import { follow, newController } from "./signals";
import { clearTimeout, LONGEST_TIMEOUT, setTimeout, steadyNow } from "./timers";

/** How a program leads. */
export interface LeadOptions {
  /** After this time another program can replace a leader that has crashed. One that ends properly is replaced at once.
   * Default: `defaultTtl` of the client, usually 15 000. */
  ttl?: Duration | undefined;
  /** Requests a fencing token: {@link Term.fence}. */
  fence?: boolean | undefined;
  /** Called with true before the body begins, and with false after it has ended and before another program can lead. */
  onChange?: ((leading: boolean) => void | PromiseLike<void>) | undefined;
  /** Ends the wait for the election, or the body, for which `lead` waits. The promise is rejected with the reason of the signal. */
  signal?: AbortSignal | undefined;
}

/** A term of office. */
export interface Term {
  /** Aborted when the body must end, because this program will soon not be sure to lead any more. It is also aborted when the
   * body has ended, before another program can lead. */
  readonly signal: AbortSignal;
  /** The fencing token: larger than that of every earlier leader. Undefined if none was requested. */
  readonly fence: number | undefined;
}

/** How often a leader checks its deadline within the length of its margin. The deadline moves back without an event if a node loses
 * its key. A check sends no request. */
const CHECKS_PER_MARGIN = 10;

const warnOfDoubt = summarised("leaders were told to stop");

/** See {@link Client.lead}. */
export async function lead<T>(
  lock: (options: LockOptions) => Promise<Lease>,
  release: (lease: Lease, signal: AbortSignal | undefined) => Promise<void>,
  options: LeadOptions,
  body: (term: Term) => T | PromiseLike<T>,
): Promise<T> {
  const { onChange, ...rest } = options;
  const { autoExtend = true, retries = -1 } = options as LockOptions;
  if (!autoExtend || count("retries", retries) !== NO_LIMIT) {
    throw new TypeError("autoExtend and retries are not for lead(), which always extends its lock and repeats its attempts");
  }
  for (;;) {
    // Without a limit: only what waiting cannot mend ends the campaign.
    const lease = await lock({ ...rest, autoExtend: true, retries: -1 });
    const stop = newController();
    const unfollow = follow(stop, rest.signal);
    const endWatch = stopInTime(lease, lease.ttl / 3, stop);
    let result, failure;
    try {
      const term = { signal: stop.signal, fence: rest.fence ? lease.fence : undefined };
      result = await lease.use(() => serve(debug.enabled ? lease.quotedName : "", term, stop, onChange, body));
    } finally {
      stop.abort();
      endWatch();
      unfollow();
      failure = await release(lease, rest.signal).catch((error: unknown) => error);
    }
    if (result !== undefined) {
      // The release may be the first to find that another program has led in the meantime.
      if (hasCode(failure, "LOST", "CLOSED", "NO_QUORUM", "UNKNOWN")) {
        throwUnlessRepeated(failure);
      }
      return result.value;
    }
    rest.signal?.throwIfAborted();
  }
}

/** Runs one term. Returns undefined if the body was stopped, and did not end by itself. */
async function serve<T>(
  name: string,
  term: Term,
  stop: AbortController,
  onChange: LeadOptions["onChange"],
  body: (term: Term) => T | PromiseLike<T>,
): Promise<{ value: T } | undefined> {
  await onChange?.(true);
  debug("leading %s", name);
  try {
    const value = await callBody(body, term);
    return term.signal.aborted ? undefined : { value };
  } catch (error) {
    if (term.signal.aborted && isBecauseOf(term.signal, error)) {
      return undefined;
    }
    throw error;
  } finally {
    // The body may have left jobs running that only this signal stops.
    stop.abort();
    debug("no longer leading %s", name);
    await onChange?.(false);
  }
}

/** Aborts `stop` when a third of the time is left, so that the body can end before another program leads. Keeps the process
 * alive: the body may only wait for that. Returns what ends this. */
function stopInTime(lease: Lease, third: number, stop: AbortController): () => void {
  let timer: NodeJS.Timeout | undefined;
  let stopAt = -Infinity;
  const look = (): void => {
    clearTimeout(timer);
    const now = steadyNow();
    const remaining = lease.hold.peekRemaining();
    // A lease that is overdue before its time has met a step of the clock. The library then asks the nodes, and reports a loss.
    if (remaining !== OVERDUE) {
      stopAt = now + remaining - third;
    }
    if (now < stopAt) {
      timer = setTimeout(look, Math.min(stopAt - now, third / CHECKS_PER_MARGIN, LONGEST_TIMEOUT));
    } else if (!stop.signal.aborted) {
      const reason = new LockError("LOST", `no longer sure to lead ${lease.quotedName}`);
      warnOfDoubt(() => reason.message);
      stop.abort(reason);
    }
  };
  const onEnd = (): void => {
    // An orderly end of the program needs no warning.
    if (hasCode(lease.signal.reason, "CLOSED")) {
      stop.abort(lease.signal.reason);
    }
    look();
  };
  look();
  lease.signal.addEventListener("abort", onEnd, { once: true });
  return () => {
    clearTimeout(timer);
    lease.signal.removeEventListener("abort", onEnd);
  };
}

/** Whether a body failed only because it was stopped. */
function isBecauseOf(signal: AbortSignal, error: unknown): boolean {
  return (
    error === signal.reason ||
    hasCode(error, "LOST") ||
    (error instanceof Error && (error.name === "AbortError" || error.cause === signal.reason))
  );
}
