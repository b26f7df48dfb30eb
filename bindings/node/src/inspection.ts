import { RUN_DONE, RUN_FAILED, RUN_LOST, RUN_RUNNING, RUN_STOPPED } from "./constants";
import { outcomeOf, type Outcome } from "./errors";
import type { Found } from "./native";

/** Who holds a lock according to the nodes. Never use this in place of a lock. */
export interface Inspection {
  /** Whether a quorum of nodes has the same token. */
  readonly held: boolean;
  /** What identifies the holder. Bytes only if it is not text. */
  readonly token?: string | Uint8Array;
  /** The `label` of the client that holds the lock, if it has one. */
  readonly holder?: string;
  /** How long a quorum keeps the token, in milliseconds; undefined if there is no key or it has no expiry. */
  readonly remaining?: number;
  /** How long the lock has been held, in milliseconds; undefined if its token does not tell, like one that a program has chosen. */
  readonly age?: number;
  /** The latest run of `once()` under this name, if one is recorded. */
  readonly lastRun?: Run;
  /** Everybody who holds it: all readers, or all holders of a semaphore. The remainder of a `minHold` has the token
   * "redlock-resting". */
  readonly holders: readonly {
    readonly token?: string | Uint8Array;
    readonly holder?: string;
    readonly remaining?: number;
    readonly age?: number;
    /** With no more than half of the nodes, it does not have the lock. */
    readonly nodeCount: number;
  }[];
  /** How many nodes have the token. */
  readonly nodeCountHeld: number;
  readonly nodes: readonly {
    readonly url: string;
    readonly outcome: Outcome;
    readonly text: string;
    readonly token?: string | Uint8Array;
    readonly remaining?: number;
  }[];
}

/** A run of a scheduled job. Its times are on the servers' clocks. */
export interface Run {
  /** After "stopped", its machine has stopped. After "lost", its lock has ended without a word. Nobody has taken over yet in either. */
  readonly state: "running" | "done" | "failed" | "stopped" | "lost";
  /** The `label` of the client that has started the job last, if it has one. */
  readonly holder?: string;
  readonly began?: Date;
  /** Undefined while the job is running, and if it was lost. */
  readonly ended?: Date;
  /** The end of the latest run that has succeeded, which may be an earlier one. */
  readonly lastSuccess?: Date;
}

const STATES: Record<number, Run["state"]> = {
  [RUN_RUNNING]: "running",
  [RUN_DONE]: "done",
  [RUN_FAILED]: "failed",
  [RUN_STOPPED]: "stopped",
  [RUN_LOST]: "lost",
};

export function inspectionOf({ lastRun, ...found }: Found): Inspection {
  const { state, began, ended, lastSuccess, ...label } = lastRun;
  const times = Object.entries({ began, ended, lastSuccess }).flatMap(([name, time]) => (time === 0 ? [] : [[name, new Date(time)] as const]));
  return {
    ...readable(found),
    ...(STATES[state] && { lastRun: { state: STATES[state], ...label, ...Object.fromEntries(times) } }),
    held: found.held === 1,
    holders: found.holders.map(readable),
    nodes: found.nodes.map((node) => ({ ...readable(node), outcome: outcomeOf(node.outcome) })),
  };
}

/** Replaces the bytes of a token by text. */
function readable<T extends { token?: Buffer }>(found: T): Omit<T, "token"> & { token?: string | Uint8Array } {
  const { token, ...rest } = found;
  if (token === undefined) {
    return rest;
  }
  const text = token.toString();
  return { ...rest, token: token.equals(Buffer.from(text)) ? text : token };
}
