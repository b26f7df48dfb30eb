// What the program's thread (remote.ts, thread.ts) and the thread of the module (worker.ts, engine.ts) tell each other.
import type { MessagePort } from "node:worker_threads";

import type { Bytes, Defaults, Failure, Found, Login, LogReport, Ordered, Stats } from "../native";
import { sharedNow, wallNow } from "../timers";

/** Calls that nobody waits for. Those with a `tag` end with an event. A lease has the tag of its `lock`. */
export interface Orders {
  lock(tag: number, ...request: Ordered): void;
  unlock(tag: number, lease: number): void;
  extend(tag: number, lease: number, ttl: number): void;
  byToken(tag: number, name: Bytes, token: Bytes, ttl: number): void;
  inspect(tag: number, name: Bytes): void;
  forceUnlock(tag: number, name: Bytes, anyToken: number): void;
  cancel(tag: number): void;
  stopExtending(lease: number): void;
  reportLoss(lease: number): void;
  dropMinHold(lease: number): void;
  finish(lease: number, hasSucceeded: number): void;
  forget(lease: number): void;
  failCredentials(node: number, reason: string): void;
  /** Ends with an event. */
  fetchReports(): void;
  /** Begins what `close` finishes. */
  beginClose(timeout: number, unused: number[]): void;
}

/** Calls that block the program's thread until they are answered. Only `close` waits for the nodes. */
export interface Questions {
  open(urls: string[], options: (string | number)[]): Failure | undefined;
  check(...request: Ordered): Failure | undefined;
  remaining(lease: number): number;
  peekRemaining(lease: number): number;
  checkReady(): Failure | undefined;
  stats(): Stats;
  releaseGrace(): number;
  pursueReleases(): boolean;
  credentialsWanted(): number;
  isClosing(): boolean;
  setCredentials(node: number, ...login: Login): Failure | undefined;
  /** These come in place of `open`, for a client without a handle. */
  splitServers(list: string): string;
  parseDefaults(minReplicas: string, ttl: string): Defaults | Failure;
  quoteName(name: Bytes): string;
  resetMemory(url: string | undefined): Failure | undefined;
  advanceMemory(url: string | undefined, by: number): Failure | undefined;
  /** `unused`: leases of which the program has not heard. Returns the last reports. */
  close(timeout: number, unused: number[]): Promise<LogReport[]>;
}

export type Call = [client: number, isQuestion: boolean, name: keyof Orders | keyof Questions, values: unknown[]];
export type Answer = { value: unknown } | { broken: string };

export interface Event {
  kind: number;
  tag: number;
  failure?: Failure;
  found?: Found;
  removedCount?: number;
  log?: { reports: LogReport[]; expectsMore: boolean };
  lease?: { token: string; fence: number; remaining: number };
}

/** `at`: before the events were fetched. `broken`: why the client is of no more use. */
export type News = { client: number; events: Event[]; at: Moment } | { client: number; broken: string };

export interface Start {
  file: string;
  /** Carries lists of calls, and news. */
  calls: MessagePort;
  answers: MessagePort;
  /** The shared integer on which a blocked caller waits. It changes with each answer, and is ENDED when no more will come. */
  futex: Int32Array;
}
export const ENDED = -1;

export type Moment = [steady: bigint, wall: number];

export function now(): Moment {
  return [sharedNow(), wallNow()];
}

/** Milliseconds, by the clock that has advanced further: one may stop while the machine sleeps, the other may be set back. A time
 * in the future, which fake timers cause, counts as long ago. */
export function since([steady, wall]: Moment): number {
  const passed = Number(sharedNow() - steady) / 1e6;
  return passed < 0 ? Infinity : Math.max(passed, wallNow() - wall - 1);
}
