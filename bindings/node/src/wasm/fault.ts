import { getSystemErrorMap } from "node:util";

/** Why an import of the module fails. */
export class Fault extends Error {
  constructor(
    message: string,
    /** Whether the call fails until somebody changes a setting. */
    readonly isPermanent = false,
  ) {
    super(message);
  }
}

/** Returns "connection refused", say, without the address or path. */
export function wordsOf(error: unknown): string {
  const { errno, reason, message } = error as NodeJS.ErrnoException & { reason?: string };
  return reason ?? getSystemErrorMap().get(errno ?? 0)?.[1] ?? message;
}
