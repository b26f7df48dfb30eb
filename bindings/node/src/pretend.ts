import { randomUUID } from "node:crypto";

import { LockError } from "./errors";
import { Hold } from "./hold";
import type { Inspection } from "./inspection";
import { library } from "./load";
import * as native from "./native";
import { nativeOptions, type ClientOptions, type Duration, type Name } from "./options";

let lastTag = 0;
/** The locks that are held in the test mode, by tag. */
const held = new Map<number, { hold: Hold; names: string[]; label: string | undefined }>();

/** Acquires a lock without a server, in the test mode. It lasts until it is released. */
export function pretend(request: native.Request, { maxTtl, label }: ClientOptions, fails: boolean): Hold {
  refuseImpossible(request, maxTtl);
  if (fails) {
    throw new LockError("NOT_ACQUIRED", 'not acquired: testing.mode is "fail"');
  }
  const tag = ++lastTag;
  const forget = (): void => void held.delete(tag);
  const keeper = {
    // The test mode needs no library.
    quote: (name: Name) => JSON.stringify(String(name)),
    remaining: () => request.ttl,
    peekRemaining: () => request.ttl,
    release: (): Promise<void> => {
      forget();
      return Promise.resolve();
    },
    cancelRelease: () => undefined,
    prolong: () => Promise.resolve(),
    stopExtending: () => undefined,
    reportLoss: () => undefined,
    dropMinHold: () => undefined,
    finishRun: () => undefined,
    forget,
  };
  const token = request.token || randomUUID().replaceAll("-", "");
  const hold = new Hold(keeper, keeper, tag, 0, token, request.flags & native.WITH_FENCE ? tag : 0, request.ttl, false, false);
  held.set(tag, { hold, names: [request.names].flat().map(String), label });
  return hold;
}

/** Says who holds a lock in the test mode. In the mode "fail", an unknown holder has every lock. */
export function inspect(name: Name, fails: boolean): Inspection {
  const holders = [...held.values()]
    .filter(({ names }) => names.includes(String(name)))
    .map(({ hold, label }) => ({ token: hold.token, remaining: hold.remaining, ...(label === undefined ? {} : { holder: label }) }));
  return {
    held: fails || holders.length > 0,
    ...holders[0],
    holders: holders.map((holder) => ({ ...holder, nodeCount: 1 })),
    nodeCountHeld: Math.min(1, holders.length),
    nodes: [],
  };
}

/** Ends the locks on this name as if somebody had deleted their keys. */
export function lose(name: Name): void {
  if (endHolders(name, "testing.lose()") === 0) {
    const advice = "to lose a lock in memory, use testing.resetMemory() or client.unlock(name, token)";
    throw new Error(`nobody holds the lock ${JSON.stringify(String(name))} in the test mode; ${advice}`);
  }
}

/** Frees a lock by its name in the test mode, and returns how many holders it had. */
export function forceUnlock(name: Name): number {
  return endHolders(name, "forceUnlock()");
}

function endHolders(name: Name, cause: string): number {
  const lost = [...held].filter(([, { names }]) => names.includes(String(name)));
  for (const [tag, { hold }] of lost) {
    held.delete(tag);
    hold.end(new LockError("LOST", `the lock was lost by ${cause}`));
  }
  return lost.length;
}

/** Fails as with servers if they would not be asked for such a lock. */
function refuseImpossible(request: native.Request, maxTtl: Duration | undefined): void {
  let addon;
  try {
    addon = library().calls;
  } catch {
    // The tests of a program also run where the library cannot be loaded.
    return;
  }
  const failure = addon.check(nativeOptions({ maxTtl }), ...native.inOrder(request));
  if (failure !== undefined) {
    throw LockError.from(failure);
  }
}
