// Passes options and requests to the module, as addon/options.c and addon/request.c do.
import { E_INVALID } from "../constants";
import { AUTO_EXTEND, DEFAULT_WAIT, NESTED, ONCE, SHARED, WITH_FENCE, type Bytes, type Failure, type Ordered } from "../native";
import type { Host } from "./host";
import { attempt } from "./reports";

/** Converts for a parameter of 64 bits. A number that is too large must not wrap around to a valid one. */
export function wide(number: number): bigint {
  return number >= 2 ** 63 ? 2n ** 63n - 1n : BigInt(Math.trunc(number));
}

/** `list`: names of redlock.h, each followed by its value. */
export function setOptions(host: Host, options: number, list: (string | number)[]): Failure | undefined {
  for (let at = 0; at < list.length; at += 2) {
    const name = String(list[at]);
    if (name === "default_restart_guard") {
      const failed = host.withBytes(String(list[at + 1]), (value) => attempt(host, "options_default_restart_guard", [options, value]));
      if (failed !== undefined) {
        return failed;
      }
    } else if (setOption(host, options, name, list[at + 1]!) !== 0) {
      return refused(name);
    }
  }
  return undefined;
}

function setOption(host: Host, options: number, name: string, value: string | number): number {
  if (name === "keep_handshakes") {
    return host.call("options_keep_handshakes", options);
  }
  const setter = `options_set_${name}`;
  if (typeof value === "number") {
    try {
      return host.call(setter, options, wide(value));
    } catch (error) {
      // Only this error, which comes before the module runs, shows that the parameter has 32 bits.
      if (error instanceof TypeError) {
        return host.call(setter, options, value);
      }
      throw error;
    }
  }
  if (name === "key_prefix") {
    return host.withBytes(value, (at, length) => host.call(`${setter}_bytes`, options, at, length));
  }
  return value.includes("\0") ? E_INVALID : host.withBytes(value, (at) => host.call(setter, options, at));
}

export function setRequest(host: Host, request: number, wanted: Ordered): Failure | undefined {
  const [names, ttl, wait, flags, retries, maxHold, token, limit, minHold, every, onceFlags] = wanted;
  const takes = (setter: string, bytes: Bytes): boolean =>
    host.withBytes(bytes, (at, length) => host.call(setter, request, length === 0 ? 0 : at, length)) === 0;
  const set = (name: string, setter: string, value: number, problem?: string): Failure | undefined =>
    host.call(setter, request, wide(value)) === 0 ? undefined : refused(name, problem);

  host.call("request_set_fence", request, flags & WITH_FENCE ? 1 : 0);
  host.call("request_set_auto_extend", request, flags & AUTO_EXTEND ? 1 : 0);
  host.call("request_set_shared", request, flags & SHARED ? 1 : 0);
  host.call("request_set_nested", request, flags & NESTED ? 1 : 0);
  if (flags & ONCE) {
    // If this refuses its arguments, the lock call says why.
    host.call("request_set_once", request, wide(every), onceFlags);
  }
  if (![names].flat().every((name, at) => takes(at === 0 ? "request_set_resource_bytes" : "request_add_resource_bytes", name))) {
    return refused("a name", "empty or too long, or there are more than 30");
  }
  return (
    set("ttl", "request_set_ttl_ms", ttl) ??
    (flags & DEFAULT_WAIT ? undefined : set("wait", "request_set_wait_ms", wait)) ??
    set("retries", "request_set_retries", retries) ??
    set("maxHold", "request_set_max_hold_ms", maxHold) ??
    (takes("request_set_token_bytes", token) ? undefined : refused("token")) ??
    set("limit", "request_set_limit", limit, "out of range; it must be 1 to 128 (for more permits, use several names)") ??
    set("minHold", "request_set_min_hold_ms", minHold)
  );
}

function refused(what: string, problem = "out of range"): Failure {
  return { status: E_INVALID, message: `invalid argument: ${what} is ${problem}`, nodes: [] };
}
