// Each instance of the module reserves gigabytes of addresses. If `ulimit -v` forbids that, Node.js throws no error. It ends the worker
// thread with all its clients, and cannot tell a caller that is blocked: https://github.com/nodejs/node/issues/62870
import { readFileSync } from "node:fs";

/** On a 64-bit system, V8 reserves so many bytes for a memory without a maximum, or twice as many with guard regions. */
const UNIT = 2 ** 32;

/** The addresses that the process used before the first instance, and those of one instance, in bytes. */
let measured: { others: number; instance: number } | undefined;

/** Calls `instantiate`, or throws if the addresses cannot suffice for another instance beside the `living` ones. */
export function withinAddressLimit<T>(living: number, instantiate: () => T): T {
  const limit = ["arm", "ia32"].includes(process.arch) ? NaN : numberIn("limits", /^Max address space +(\d+)/m);
  if (Number.isNaN(limit)) {
    return instantiate();
  }
  const before = usedAddresses();
  const { others, instance } = measured ?? { others: before, instance: UNIT };
  // Instances that have ended do not count, because V8 collects them when it needs their addresses.
  if (Math.min(before, others + living * instance) + instance > limit) {
    throw new RangeError("Cannot allocate Wasm memory within the limit of the address space");
  }
  const result = instantiate();
  measured ??= { others, instance: Math.round((usedAddresses() - before) / UNIT) * UNIT };
  return result;
}

function usedAddresses(): number {
  return numberIn("status", /^VmSize:\s+(\d+)/m) * 1024;
}

function numberIn(file: string, pattern: RegExp): number {
  try {
    return Number(pattern.exec(readFileSync(`/proc/self/${file}`, "latin1"))?.[1]);
  } catch {
    // This is not Linux, or the permissions of the process forbid it.
    return NaN;
  }
}
