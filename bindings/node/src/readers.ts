// Tells a read lock inside a function that reads the same names. It must pass a waiting writer, or each would wait for the other.
import { AsyncLocalStorage } from "node:async_hooks";

import type { Hold } from "./hold";
import type { Names } from "./options";

interface Reader {
  readonly hold: Hold;
  readonly keys: ReadonlySet<string>;
}

/** The read locks of the functions that the current one runs in, or was started by. */
const outer = new AsyncLocalStorage<readonly Reader[]>();

export function isInsideReader(names: Names): boolean {
  const held = heldReaders();
  return [...keysOf(names)].every((key) => held.some(({ keys }) => keys.has(key)));
}

/** Runs the function of a read lock. A nested lock lets no other one pass, or a chain of tasks could keep the writer out for ever. */
export function asReader<T>(hold: Hold, names: Names, work: () => T): T {
  if (isInsideReader(names)) {
    return work();
  }
  return outer.run([...heldReaders(), { hold, keys: keysOf(names) }], work);
}

function heldReaders(): Reader[] {
  return outer.getStore()?.filter((reader) => !reader.hold.hasEnded) ?? [];
}

/** A text and its bytes name the same lock. */
function keysOf(names: Names): Set<string> {
  return new Set([names].flat().map((name) => Buffer.from(name).toString("latin1")));
}
