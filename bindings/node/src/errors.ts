import * as c from "./constants";
import type { Failure } from "./native";

/** Why a call failed. */
export type ErrorCode =
  /** Another client holds the lock. */
  | "NOT_ACQUIRED"
  /** Too many nodes failed to form a quorum, or they granted the lock too late to be of use. */
  | "NO_QUORUM"
  /** The lock is not held any more, or never belonged to this token. Stop the work that it protected. */
  | "LOST"
  /** The run that a call of `once()` belongs to has failed on another machine. */
  | "RUN_FAILED"
  /** Nobody could run the job of a call of `once()`, or its run was given up. */
  | "RUN_MISSED"
  /** An argument is out of its range. */
  | "INVALID"
  /** Requires operator intervention: a malformed URL, a wrong password, missing permissions. */
  | "CONFIG"
  /** The request may or may not have been applied. */
  | "UNKNOWN"
  /** The client is closed. */
  | "CLOSED"
  /** The process has no file descriptor or thread to spare, or a bug in libredlock. */
  | "INTERNAL";

/** What happened on a node. */
export type Outcome =
  | "DONE"
  | "HELD"
  | "NOT_MINE"
  | "NOT_AWAITED"
  | "GUARDED"
  | "REFUSED"
  | "PERMANENT"
  | "TIMEOUT"
  | "UNREACHABLE"
  | "PROTOCOL"
  /** Only a newer library knows it. */
  | "OTHER";

/** What one node contributed to a failure. */
export interface NodeOutcome {
  /** The URL without user name and password. */
  readonly url: string;
  readonly outcome: Outcome;
  /** The message of the node, or a phrase for the outcome. */
  readonly text: string;
  /** From the request to the outcome, in milliseconds. */
  readonly elapsed: number;
  /** How long another holder's key lasts on this node, in milliseconds, if known. */
  readonly remaining?: number;
  /** The `label` of that holder, if it has one. */
  readonly holder?: string;
}

const CODES: Record<number, ErrorCode> = {
  [c.E_NOT_ACQUIRED]: "NOT_ACQUIRED",
  [c.E_NO_QUORUM]: "NO_QUORUM",
  [c.E_LOST]: "LOST",
  [c.E_RUN_FAILED]: "RUN_FAILED",
  [c.E_MISSED]: "RUN_MISSED",
  [c.E_INVALID]: "INVALID",
  [c.E_CONFIG]: "CONFIG",
  [c.E_UNKNOWN]: "UNKNOWN",
  // A lock that is cancelled fails with the reason of its signal. Other calls are cancelled when nobody can wait any longer.
  [c.E_CANCELLED]: "UNKNOWN",
  [c.E_CLOSED]: "CLOSED",
};
const OUTCOMES: Record<number, Outcome> = {
  [c.NODE_DONE]: "DONE",
  [c.NODE_HELD]: "HELD",
  [c.NODE_NOT_MINE]: "NOT_MINE",
  [c.NODE_NOT_AWAITED]: "NOT_AWAITED",
  [c.NODE_GUARDED]: "GUARDED",
  [c.NODE_REFUSED]: "REFUSED",
  [c.NODE_PERMANENT]: "PERMANENT",
  [c.NODE_TIMEOUT]: "TIMEOUT",
  [c.NODE_UNREACHABLE]: "UNREACHABLE",
  [c.NODE_PROTOCOL]: "PROTOCOL",
};

/** A call failed, and `code` says why. While a credential provider is failing, `cause` is its error. */
export class LockError extends Error {
  readonly code: ErrorCode;
  /** One entry per node; empty if none was asked. */
  readonly nodes: readonly NodeOutcome[];

  /** @internal */
  constructor(code: ErrorCode, message: string, nodes: readonly NodeOutcome[] = [], options?: ErrorOptions) {
    super(message, options);
    this.code = code;
    this.nodes = nodes;
  }

  /** `loginFailure` is the cause of errors that a missing login can explain. @internal */
  static from({ status, message, nodes }: Failure, loginFailure?: ErrorOptions): LockError {
    const code = CODES[status] ?? "INTERNAL";
    return new LockError(
      code,
      code === "INVALID" ? inOwnWords(message) : message.replace("use any_token", "use { anyToken: true }"),
      nodes.map(toNodeOutcome),
      ["NO_QUORUM", "CONFIG", "UNKNOWN", "LOST"].includes(code) ? loginFailure : undefined,
    );
  }
}
// Not a property of each error, so that it is not printed with them.
Object.defineProperty(LockError.prototype, "name", { value: "LockError", configurable: true, writable: true });

/** The `CAUSE_` flags of the nodes that have any. They are no property, because they are only for the compatibility layers. */
const CAUSES = new WeakMap<NodeOutcome, number>();

function toNodeOutcome({ causes, ...node }: Failure["nodes"][number]): NodeOutcome {
  const converted = { ...node, outcome: outcomeOf(node.outcome) };
  if (causes !== 0) {
    CAUSES.set(converted, causes);
  }
  return converted;
}

/** Whether a node has failed for one of these `CAUSE_` flags. */
export function hasCause(node: NodeOutcome, causes: number): boolean {
  return ((CAUSES.get(node) ?? 0) & causes) !== 0;
}

/** Replaces the names of the C library by those of this package, such as `max_ttl_ms` by `maxTtl`, but not in quoted texts. */
function inOwnWords(message: string): string {
  return message.replaceAll(/"[^"]*"|\b[a-z]+(?:_[a-z]+)+\b/g, (name) =>
    name.startsWith('"') ? name : name.replace(/_(ms|pem)$/, "").replaceAll(/_(\w)/g, (_, letter: string) => letter.toUpperCase()),
  );
}

export function outcomeOf(number: number): Outcome {
  return OUTCOMES[number] ?? "OTHER";
}

/** Whether an error has this code, also one from another copy of this package. */
export function hasCode(error: unknown, ...codes: ErrorCode[]): boolean {
  return error instanceof Error && error.name === "LockError" && "code" in error && codes.includes(error.code as ErrorCode);
}

/** Awaits what the nodes answer. */
export async function rejectHere<T>(answer: Promise<T>): Promise<T> {
  try {
    return await answer;
  } catch (error) {
    throw fromHere(error);
  }
}

/** An error was made when the answer of the nodes arrived: gives it the stack of the caller, without the functions of this
 * package. */
export function fromHere(error: unknown): unknown {
  if (error instanceof LockError) {
    Error.captureStackTrace(error);
    const lines = error.stack?.split("\n").filter((line) => !line.includes(__dirname));
    Object.defineProperty(error, "stack", { value: lines?.join("\n"), configurable: true, writable: true });
  }
  return error;
}
