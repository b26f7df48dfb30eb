// The interface of redlock 5 hands the program's own URLs and Redis clients back to it. This keeps their passwords out of logs.
import { inspect } from "node:util";

import type { Server } from "../servers";

type Collection = Set<Server> | Map<Server, Error>;

/** Makes a printed collection name each server by its position in `clients`. Its contents stay the same. */
export function printPositions(servers: Collection, clients: Server[]): void {
  Object.defineProperty(servers, inspect.custom, {
    value(this: Collection) {
      return withPositions(this, clients);
    },
  });
}

/**
 * Like `printPositions`, for properties that an error may contain. A program can still read, replace and serialise them.
 *
 * Each property becomes a getter, because Node.js ignores `inspect.custom` when it prints an uncaught error. The error's
 * `cause` shows the reasons there. Everywhere else, the owner prints the collections in place of its getters.
 */
export function conceal<K extends string, T extends Record<K, Collection>>(owner: T, names: K[], clients: Server[]): T {
  for (const name of names) {
    let value: Collection = owner[name];
    printPositions(value, clients);
    Object.defineProperty(owner, name, { get: () => value, set: (next: Collection) => void (value = next) });
  }
  return Object.defineProperty(owner, inspect.custom, { value: () => printable(owner, names, clients) });
}

/** Also covers a collection that the program has put in place of ours. */
function printable(owner: object, names: string[], clients: Server[]): object {
  const shown = (value: unknown): unknown => (value instanceof Set || value instanceof Map ? withPositions(value as Collection, clients) : value);
  return Object.fromEntries(Object.entries(owner).map(([name, value]) => [name, names.includes(name) ? shown(value) : value]));
}

function withPositions(servers: Collection, clients: Server[]): Set<string> | Map<string, Error> {
  const position = (server: Server): string => `client ${clients.indexOf(server)}`;
  return servers instanceof Set ? new Set([...servers].map(position)) : new Map([...servers].map(([server, why]) => [position(server), why]));
}
