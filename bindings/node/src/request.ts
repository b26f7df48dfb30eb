import { types } from "node:util";

import { ONCE_NO_TAKEOVER, ONCE_RESUME, ONCE_RETRY_FAILED, RETRIES_OF_HANDLE } from "./constants";
import { LockError } from "./errors";
import { AUTO_EXTEND, DEFAULT_WAIT, NESTED, ONCE, SHARED, WITH_FENCE, type Request } from "./native";
import { checkLockOptions, count, limit, maxHoldOf, milliseconds, typeOf } from "./options";
import type { ClientOptions, LockOptions, Name, Names, OnceOptions, UsingOptions } from "./options";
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
  if (minHold > 0 && !("every" in defaults) && (wait ?? retries ?? retryCount) === undefined) {
    throw new LockError(
      "INVALID",
      "invalid argument: minHold needs a wait, because it grants the lock once per interval: { wait: 0 } refuses the other callers, " +
        "and { wait: Infinity } gives each its turn. For a scheduled job, use once()",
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
    every: 0,
    onceFlags: 0,
  };
}

/** The options that only `once()` accepts. */
const ONCE_OPTIONS = { every: undefined, resume: undefined, retryFailed: undefined, noTakeover: undefined };

/** Like `requestOf`, for a scheduled job. The library refuses the options of other kinds of locks. */
export function runRequestOf(name: Name, options: LockOptions & Partial<OnceOptions>, client: ClientOptions): Request {
  if (options.every === undefined) {
    throw new TypeError('once() needs the interval of its schedule, as in once("report", { every: 3_600_000 }, work)');
  }
  if (options.retries !== undefined || options.autoExtend === false) {
    throw new TypeError("autoExtend and retries are not for once(), which always extends its lock and stands by until its wait ends");
  }
  const request = requestOf(name, options, { autoExtend: true, ...ONCE_OPTIONS }, client);
  return {
    ...request,
    flags: request.flags | ONCE | (options.wait === undefined ? DEFAULT_WAIT : 0),
    every: milliseconds("every", options.every),
    onceFlags: (options.resume ? ONCE_RESUME : 0) | (options.retryFailed ? ONCE_RETRY_FAILED : 0) | (options.noTakeover ? ONCE_NO_TAKEOVER : 0),
  };
}

export function checkName(name: unknown): void {
  if (typeof name !== "string" && !types.isUint8Array(name)) {
    throw new TypeError(`names and tokens are strings or Uint8Arrays, not ${typeOf(name)}`);
  }
}
