import { types } from "node:util";

import { RETRIES_OF_HANDLE } from "./constants";
import { LockError } from "./errors";
import { AUTO_EXTEND, NESTED, SHARED, WITH_FENCE, type Request } from "./native";
import { checkLockOptions, count, limit, maxHoldOf, milliseconds, typeOf } from "./options";
import type { ClientOptions, LockOptions, Names, UsingOptions } from "./options";
import { isInsideReader } from "./readers";

/** This applies unless the client has a default TTL. */
const TTL = 10_000;

/** Checks what a program asks for, and converts it for the C library. */
export function requestOf(names: Names, options: LockOptions, defaults: UsingOptions, client: ClientOptions): Request {
  if (Array.isArray(names)) {
    names.forEach(checkName);
    if (names.length === 0) {
      throw new TypeError("the array of names is empty");
    }
  } else {
    checkName(names);
  }
  checkLockOptions(options, defaults);
  const { defaultTtl = defaults.ttl ?? TTL, retryCount } = client;
  const { ttl = defaultTtl, wait = defaults.wait, autoExtend = defaults.autoExtend, fence, shared, retries, token = "" } = options;
  const minHold = milliseconds("minHold", options.minHold ?? 0);
  if (minHold > 0 && (wait ?? retries ?? retryCount) === undefined) {
    throw new LockError(
      "INVALID",
      "invalid argument: minHold needs a wait: { wait: 0 } or a few seconds runs a job once per interval, and { wait: Infinity } lets " +
        "every caller run it in turn",
    );
  }
  return {
    names,
    ttl: milliseconds("ttl", ttl),
    wait: limit("wait", wait),
    flags: (fence ? WITH_FENCE : 0) | (autoExtend ? AUTO_EXTEND : 0) | (shared ? SHARED : 0) | (shared && isInsideReader(names) ? NESTED : 0),
    retries: retries === undefined ? RETRIES_OF_HANDLE : count("retries", retries),
    maxHold: maxHoldOf(options),
    token,
    limit: count("limit", options.limit ?? 1),
    minHold,
  };
}

export function checkName(name: unknown): void {
  if (typeof name !== "string" && !types.isUint8Array(name)) {
    throw new TypeError(`names and tokens are strings or Uint8Arrays, not ${typeOf(name)}`);
  }
}
