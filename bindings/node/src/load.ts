import { existsSync, readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { join } from "node:path";

import type { Addon } from "./native";
import { onModule } from "./wasm/backend";

/** How the library runs: as machine code, or as a WebAssembly module in a worker thread. */
export type Backend = "addon" | "wasm";

const PREBUILDS = join(__dirname, "..", "prebuilds");

let loaded: { backend: Backend; calls: Addon } | undefined;

/** Loads the library on first use: programs that only run in the test mode need none. */
export function library(): NonNullable<typeof loaded> {
  return (loaded ??= choose(process.env["REDLOCK_BACKEND"] || undefined));
}

export function hasLibuv(): boolean {
  return !("bun" in process.versions || "deno" in process.versions);
}

function choose(wanted: string | undefined): NonNullable<typeof loaded> {
  const errors: Error[] = [];
  for (const [backend, load] of [["addon", loadAddon], ["wasm", loadModule]] as const) {
    try {
      if (backend === (wanted ?? backend)) {
        return { backend, calls: load() };
      }
    } catch (error) {
      errors.push(error as Error);
    }
  }
  const why = errors.map(({ message }) => message).join("; ") || `REDLOCK_BACKEND is "addon" or "wasm", not "${wanted}"`;
  throw new Error(`libredlock cannot be loaded: ${why}`, { cause: errors[0]?.cause });
}

function loadAddon(): Addon {
  const files = libcSuffixes().map((suffix) => join(PREBUILDS, `${process.platform}-${process.arch}${suffix}`, "redlock.node"));
  let failure = new Error(`it has no ${files.join(" or ")}`);
  for (const file of files.filter((candidate) => existsSync(candidate))) {
    try {
      return createRequire(__filename)(file) as Addon;
    } catch (error) {
      failure = new Error(whatIsMissing(String(error)), { cause: error });
    }
  }
  throw failure;
}

function loadModule(): Addon {
  const file = join(PREBUILDS, "redlock.wasm");
  const missing = [file, join(__dirname, "wasm", "worker.js")].find((needed) => !existsSync(needed));
  if (missing !== undefined) {
    throw new Error(`it has no ${missing}. If a bundler has copied only its JavaScript, exclude it there, as with external: ["libredlock"]`);
  }
  // Timeouts are judged by the order in which libuv reads and runs timers: see wasm/turns.ts.
  if (!hasLibuv() || !("WebAssembly" in globalThis)) {
    throw new Error("its WebAssembly module needs Node.js, without --jitless");
  }
  return onModule(file) as unknown as Addon;
}

function whatIsMissing(message: string): string {
  const needed = /GLIBC_([\d.]+)' not found/.exec(message)?.[1];
  return needed === undefined ? message : `it needs glibc ${needed} or newer, and this system has an older one`;
}

/**
 * Returns the suffixes of the folders whose addon may fit the C library of this process, in the order in which to try them.
 *
 * `process.report` also names the C library, but a report blocks until every worker thread has returned from its native call.
 */
function libcSuffixes(): string[] {
  if (process.platform !== "linux") {
    return [""];
  }
  try {
    // Before glibc 2.34, libc.so.6 was a link to a file such as libc-2.17.so.
    const hasGlibc = /\/libc(\.so\.6|-2\.[\d.]+\.so)/.test(readFileSync("/proc/self/maps", "latin1"));
    return [hasGlibc ? "" : "-musl"];
  } catch {
    // The permissions of the process forbid it, or /proc is not mounted. glibc refuses to load an addon for musl, but musl may
    // load one for glibc that fails only later. So the addon for musl comes first.
    return ["-musl", ""];
  }
}
