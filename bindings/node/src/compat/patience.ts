// How long the package `redlock` would keep trying to reach a server. It inherits most of that from its Redis clients.
import { CAUSE_CLUSTER, CAUSE_CONNECTION_TIMEOUT, CAUSE_LOADING } from "../constants";
import { hasCause, hasCode, LockError, type NodeOutcome } from "../errors";
import type { Server } from "../servers";

/** The longest time for which a call is repeated, in milliseconds. */
const LONGEST = 5_000;
/** By default, ioredis waits this much longer before each further attempt to connect. */
const RECONNECT_STEP = 50;
/** The errors of a server that loads its data, of a cluster in a failover, and of a slot that moves. */
const PASSING_REFUSAL = CAUSE_LOADING | CAUSE_CLUSTER;

export interface Retries {
  readonly retryCount: number;
  readonly retryDelay: number;
}

/** What makes a command of ioredis or node-redis fail early. */
interface RedisClient {
  status?: string;
  options?: {
    commandTimeout?: number;
    socketTimeout?: number;
    commandOptions?: { timeout?: number };
    maxRetriesPerRequest?: number | null;
    enableOfflineQueue?: boolean;
    disableOfflineQueue?: boolean;
    enable_offline_queue?: boolean;
  };
}

/** Returns how many milliseconds a call with this error may last. It is 0 unless missing answers could still make a quorum. */
export function patienceAfter(error: unknown, servers: Server[], retries: Retries): number {
  if (!(error instanceof LockError) || !hasCode(error, "NO_QUORUM", "UNKNOWN")) {
    return 0;
  }
  const limits = error.nodes.flatMap((node, i) => (["DONE", "NOT_AWAITED"].includes(node.outcome) ? [] : [limitOf(servers[i] ?? "", node, retries)]));
  // The call ends when it has given up on more servers than a quorum can spare, or on all that have failed.
  const spare = Math.floor((error.nodes.length - 1) / 2);
  return Math.max(0, ...limits.sort((a, b) => a - b).slice(0, spare + 1));
}

function limitOf(server: Server, node: NodeOutcome, { retryCount, retryDelay }: Retries): number {
  const { outcome } = node;
  if (outcome !== "TIMEOUT" && outcome !== "UNREACHABLE" && !hasCause(node, PASSING_REFUSAL)) {
    return 0;
  }
  const hangs = outcome === "TIMEOUT" || hasCause(node, CAUSE_CONNECTION_TIMEOUT);
  if (typeof server === "string") {
    // The library applies the timeouts of a URL itself, so they have passed when an attempt fails.
    const timeouts = outcome === "TIMEOUT" ? /[?&](read_|socket_?|command)?timeout=/i : /[?&]\w*timeout=/i;
    return hangs && timeouts.test(server) ? 0 : LONGEST;
  }
  const command = commandLimit(server as RedisClient, hangs);
  return retryCount < 0 ? LONGEST : Math.min(LONGEST, command + retryCount * (command + retryDelay));
}

/** Returns about how long one command of this client waits for a server that hangs, or else for one that is down. */
function commandLimit({ status, options = {} }: RedisClient, hangs: boolean): number {
  const timeout = options.commandTimeout || options.commandOptions?.timeout || LONGEST;
  if (status === "end") {
    return 0;
  }
  if (hangs) {
    return Math.min(timeout, options.socketTimeout || LONGEST);
  }
  if (options.enableOfflineQueue === false || options.enable_offline_queue === false || options.disableOfflineQueue) {
    return 0;
  }
  const reconnects = typeof options.maxRetriesPerRequest === "number" ? options.maxRetriesPerRequest : Infinity;
  return Math.min(timeout, (RECONNECT_STEP * reconnects * (reconnects + 1)) / 2);
}
