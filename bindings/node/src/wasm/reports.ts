// Copies what the module reports, as addon/reports.c does.
import { WAIT_HELD_BY_HANDLE } from "../constants";
import type { Defaults, Failure, Found, LogReport, Stats } from "../native";
import type { Host } from "./host";

/** The size of a pointer, in bytes. */
export const POINTER = 4;

/** Calls a function whose last parameter receives an error. */
export function attempt(host: Host, name: string, values: (number | bigint)[]): Failure | undefined {
  return host.withRoom(POINTER, (out) => {
    const status = host.call(name, ...values, out);
    if (status === 0) {
      return undefined;
    }
    const error = host.memory.readUInt32LE(out);
    const copy = failure(host, status, error);
    host.call("error_free", error);
    return copy;
  });
}

export function failure(host: Host, status: number, error: number): Failure {
  return {
    status,
    message: host.text("error_message", error) || host.text("status_text", status)!,
    nodes: eachNode(host, "error", error, (number, text) => ({
      url: text("url")!,
      outcome: number("outcome"),
      causes: number("causes"),
      text: text("text")!,
      elapsed: number("elapsed_ms"),
      ...remaining(number("remaining_ms")),
      ...holder(text("holder")),
    })),
  };
}

export function inspection(host: Host, found: number): Found {
  return {
    held: host.call("inspection_is_held", found),
    ...key(host.token("inspection_token", found), host.call("inspection_remaining_ms", found)),
    ...holder(host.text("inspection_holder", found)),
    ...age(host.call("inspection_age_ms", found)),
    lastRun: {
      state: host.call("inspection_run_state", found),
      ...holder(host.text("inspection_run_holder", found)),
      began: host.call("inspection_run_began_ms", found),
      ended: host.call("inspection_run_ended_ms", found),
      lastSuccess: host.call("inspection_last_success_ms", found),
    },
    holders: Array.from({ length: host.call("inspection_holder_count", found) }, (_, index) => ({
      ...key(host.token("inspection_holder_token", found, index), host.call("inspection_holder_remaining_ms", found, index)),
      ...holder(host.text("inspection_holder_label", found, index)),
      ...age(host.call("inspection_holder_age_ms", found, index)),
      nodeCount: host.call("inspection_holder_node_count", found, index),
    })),
    nodeCountHeld: host.call("inspection_node_count_held", found),
    nodes: eachNode(host, "inspection", found, (number, text, node) => ({
      url: text("url")!,
      outcome: number("outcome"),
      text: text("text")!,
      ...key(host.token("inspection_node_token", found, node), number("remaining_ms")),
    })),
  };
}

export function counters(host: Host, stats: number): Stats {
  const counter = (name: string): number => host.call(`stats_${name}`, stats);
  return {
    attempts: counter("attempts"),
    acquired: counter("acquired"),
    contended: counter("contended"),
    noQuorum: counter("no_quorum"),
    released: counter("released"),
    extended: counter("extended"),
    lost: counter("lost"),
    nodes: eachNode(host, "stats", stats, (number, text) => ({
      url: text("url")!,
      isUp: number("is_up") !== 0,
      note: text("note")!,
      requests: number("requests"),
      replies: number("replies"),
      timeouts: number("timeouts"),
      errors: number("errors"),
      reconnects: number("reconnects"),
      pendingReleases: number("pending_releases"),
    })),
  };
}

/** Also frees the object. */
export function defaults(host: Host, parsed: number): Defaults {
  const copy = {
    minReplicas: host.call("defaults_min_replicas", parsed),
    ttl: host.call("defaults_ttl_ms", parsed),
    warning: host.text("defaults_warning", parsed),
  };
  host.call("defaults_free", parsed);
  return copy;
}

export function logReport(host: Host, report: number): LogReport {
  const number = (name: string): number => host.call(`wait_report_${name}`, report);
  const bytes = (name: string, ...index: number[]): string => Buffer.from(host.token(`wait_report_${name}`, report, ...index) ?? []).toString();
  const length = number("reason") === WAIT_HELD_BY_HANDLE ? number("own_token_count") : 0;
  return {
    tag: number("tag"),
    level: number("level"),
    message: host.text("wait_report_message", report)!,
    name: bytes("resource"),
    ownTokens: Array.from({ length }, (_, index) => bytes("own_token", index)),
  };
}

type Reader<T> = (number: (name: string) => number, text: (name: string) => string | undefined, node: number) => T;

function eachNode<T>(host: Host, noun: string, object: number, read: Reader<T>): T[] {
  return Array.from({ length: host.call(`${noun}_node_count`, object) }, (_, node) =>
    read(
      (name) => host.call(`${noun}_node_${name}`, object, node),
      (name) => host.text(`${noun}_node_${name}`, object, node),
      node,
    ),
  );
}

function remaining(time: number): { remaining?: number } {
  return time < 0 ? {} : { remaining: time };
}

function age(time: number): { age?: number } {
  return time < 0 ? {} : { age: time };
}

function holder(label: string | undefined): { holder?: string } {
  return label === undefined ? {} : { holder: label };
}

/** No Buffer passes between threads: the other one makes it. */
function key(token: Uint8Array | undefined, time: number): { token?: Buffer; remaining?: number } {
  return token === undefined ? {} : { token: token as Buffer, ...remaining(time) };
}
