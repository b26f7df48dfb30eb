import { setImmediate as nextTurn, setTimeout as sleep } from "node:timers/promises";

import { E_INTERRUPTED, EVENT_CREDENTIALS_WANTED, EVENT_DONE, EVENT_LEASE_LOST, QUOTED_NAME_SIZE, REPORT_IN_MEMORY } from "../constants";
import { isInMemory, ONCE, OVERDUE, ROWS, type Bytes, type Defaults, type Failure, type Login, type LogReport, type Ordered, type Stats } from "../native";
import { Host, memoryNodes } from "./host";
import { MemoryDescriptor } from "./memory";
import { now, type Event, type Moment, type Orders, type Questions } from "./protocol";
import { attempt, counters, defaults, failure, inspection, logReport, POINTER } from "./reports";
import { setOptions, setRequest, wide } from "./settings";
import { Turns } from "./turns";

/** For all clients. Each has its own instance of the library, and each of those warns once. */
let hasWarnedOfMemory = false;

/** A client in the thread of the module. It has an instance of its own, so that a trap ends no other one. */
export class Engine implements Orders, Questions {
  readonly #turns = new Turns(() => this.#turn());
  readonly #host: Host;
  #handle = 0;
  /** Used again for each lock. */
  readonly #request: number;
  readonly #leases = new Map<number, number>();
  /** The tags of the pending forced unlocks. The events of other operations need one call less. */
  readonly #forced = new Set<number>();
  /** The tags of the pending calls for scheduled jobs. */
  readonly #runs = new Set<number>();
  #events: Event[] = [];
  #closed: Promise<void> | undefined;
  #isClosing = false;
  /** Whether the node is in memory, and no lock has been acquired yet. */
  #owesMemoryWarning = false;

  constructor(
    module: object,
    readonly onEvents: (events: Event[], at: Moment) => void,
    readonly onBroken: (error: unknown) => void,
  ) {
    this.#host = new Host(module, this.#turns);
    this.#request = this.#newRequest();
  }

  open(urls: string[], list: (string | number)[]): Failure | undefined {
    const host = this.#host;
    const options = host.call("options_new");
    const create = (texts: number): Failure | undefined =>
      host.withRoom(POINTER * (1 + urls.length), (out) => {
        for (const [index, url] of urls.entries()) {
          host.memory.writeUInt32LE(texts, out + POINTER * (1 + index));
          texts += Buffer.byteLength(url) + 1;
        }
        const failed = this.#try("new", out + POINTER, urls.length, options, out);
        this.#handle = host.memory.readUInt32LE(out);
        return failed;
      });
    const failed = setOptions(host, options, list) ?? host.withBytes(urls.join("\0"), create);
    host.call("options_free", options);
    this.#owesMemoryWarning = isInMemory(urls);
    return failed;
  }

  check(...request: Ordered): Failure | undefined {
    return setRequest(this.#host, this.#request, request) ?? this.#try("check_request", this.#handle, this.#request);
  }

  lock(tag: number, ...request: Ordered): void {
    // The request of a scheduled job belongs to one call.
    const [, , , flags] = request;
    const raw = flags & ONCE ? this.#newRequest() : this.#request;
    if (flags & ONCE) {
      this.#runs.add(tag);
    }
    this.#host.call("request_set_tag", raw, wide(tag));
    this.#submitted(tag, setRequest(this.#host, raw, request) ?? this.#try("submit_lock", this.#handle, raw));
    if (flags & ONCE) {
      this.#host.call("request_free", raw);
    }
  }

  unlock(tag: number, lease: number): void {
    this.#submitted(tag, this.#try("submit_unlock", this.#lease(lease), wide(tag)));
    this.forget(lease);
  }

  extend(tag: number, lease: number, ttl: number): void {
    this.#submitted(tag, this.#try("submit_extend", this.#lease(lease), wide(ttl), wide(tag)));
  }

  byToken(tag: number, name: Bytes, token: Bytes, ttl: number): void {
    const submit = (...texts: number[]): Failure | undefined =>
      ttl < 0
        ? this.#try("submit_unlock_token_bytes", this.#handle, ...texts, wide(tag))
        : this.#try("submit_extend_token_bytes", this.#handle, ...texts, wide(ttl), wide(tag));
    this.#submitted(tag, this.#host.withBytes(name, (...first) => this.#host.withBytes(token, (...second) => submit(...first, ...second))));
  }

  inspect(tag: number, name: Bytes): void {
    this.#submitted(tag, this.#host.withBytes(name, (...text) => this.#try("submit_inspect_bytes", this.#handle, ...text, wide(tag))));
  }

  forceUnlock(tag: number, name: Bytes, anyToken: number): void {
    const submit = anyToken ? "submit_force_unlock_any_token" : "submit_force_unlock_bytes";
    this.#forced.add(tag);
    this.#submitted(tag, this.#host.withBytes(name, (...text) => this.#try(submit, this.#handle, ...text, wide(tag))));
  }

  cancel(tag: number): void {
    this.#host.call("cancel", this.#handle, wide(tag));
  }

  stopExtending(lease: number): void {
    this.#host.call("lease_stop_extending", this.#lease(lease));
  }

  reportLoss(lease: number): void {
    this.#host.call("lease_report_loss", this.#lease(lease), 1);
  }

  dropMinHold(lease: number): void {
    this.#host.call("lease_drop_min_hold", this.#lease(lease));
  }

  finish(lease: number, hasSucceeded: number): void {
    this.#host.call("lease_finish", this.#lease(lease), hasSucceeded);
  }

  forget(lease: number): void {
    this.#host.call("lease_free", this.#lease(lease));
    this.#leases.delete(lease);
  }

  remaining(lease: number): number {
    return this.#host.call("lease_remaining_ms", this.#lease(lease));
  }

  peekRemaining(lease: number): number {
    return this.#host.call("lease_is_overdue", this.#lease(lease)) === 0 ? this.remaining(lease) : OVERDUE;
  }

  checkReady(): Failure | undefined {
    return this.#try("wait_ready", this.#handle, 0n);
  }

  stats(): Stats {
    return this.#host.withRoom(POINTER, (out) => {
      this.#host.call("stats", this.#handle, out, 0);
      const stats = this.#host.memory.readUInt32LE(out);
      const copy = counters(this.#host, stats);
      this.#host.call("stats_free", stats);
      return copy;
    });
  }

  fetchReports(): void {
    const reports = this.#reports();
    this.#events.push({ kind: 0, tag: 0, log: { reports, expectsMore: this.#host.call("expects_reports", this.#handle) !== 0 } });
  }

  releaseGrace(): number {
    return this.#host.call("release_grace_ms", this.#handle);
  }

  pursueReleases(): boolean {
    return this.#host.call("pursue_releases", this.#handle) !== 0;
  }

  credentialsWanted(): number {
    return this.#host.call("credentials_wanted", this.#handle);
  }

  setCredentials(node: number, ...[username, password, lifetime]: Login): Failure | undefined {
    const lend = <T>(text: string | undefined, use: (at: number) => T): T => (text === undefined ? use(0) : this.#host.withBytes(text, use));
    return lend(username, (user) => lend(password, (secret) => this.#try("set_credentials", this.#handle, node, user, secret, wide(lifetime))));
  }

  failCredentials(node: number, reason: string): void {
    this.#host.withBytes(reason, (text) => this.#host.call("fail_credentials", this.#handle, node, text, 0));
  }

  splitServers(list: string): string {
    const host = this.#host;
    return host.withBytes(list, (text, length) =>
      host.withRoom(length + 1, (lines) => {
        host.call("split_servers", text, lines, length + 1);
        return host.memory.toString("utf8", lines, host.memory.indexOf(0, lines));
      }),
    );
  }

  parseDefaults(minReplicas: string, ttl: string): Defaults | Failure {
    const host = this.#host;
    const parse = (first: number, second: number, out: number): Defaults | Failure =>
      this.#try("defaults_parse", first, second, out) ?? defaults(host, host.memory.readUInt32LE(out));
    return host.withBytes(minReplicas, (first) => host.withBytes(ttl, (second) => host.withRoom(POINTER, (out) => parse(first, second, out))));
  }

  quoteName(name: Bytes): string {
    const host = this.#host;
    return host.withBytes(name, (...text) =>
      host.withRoom(QUOTED_NAME_SIZE, (quoted) => {
        host.call("quote_name", ...text, quoted, QUOTED_NAME_SIZE);
        return host.memory.toString("utf8", quoted, host.memory.indexOf(0, quoted));
      }),
    );
  }

  resetMemory(url: string | undefined): Failure | undefined {
    return this.#changeMemory("reset_memory", url);
  }

  advanceMemory(url: string | undefined, by: number): Failure | undefined {
    return this.#changeMemory("advance_memory", url, wide(by));
  }

  beginClose(timeout: number, unused: number[]): void {
    (this.#closed ??= this.#awaitNodes(timeout, unused)).catch(this.onBroken);
  }

  isClosing(): boolean {
    return this.#isClosing;
  }

  async close(timeout: number, unused: number[]): Promise<LogReport[]> {
    await (this.#closed ??= this.#awaitNodes(timeout, unused));
    const reports = this.#reports();
    this.#host.call("free", this.#handle);
    // The process may end after the answer, and TLS passes a second write to the kernel only in the next turn.
    await nextTurn();
    return reports;
  }

  /** Any call may have made work. */
  attend(): void {
    this.#turns.soon();
  }

  /** Calls the module no more. */
  end(): void {
    this.#turns.stop();
    this.#host.end();
  }

  async #awaitNodes(timeout: number, unused: number[]): Promise<void> {
    this.#turns.stop();
    this.#host.isClosing = this.#isClosing = true;
    unused.forEach((lease) => this.dropMinHold(lease));
    while (this.#host.call("close", this.#handle, 1, wide(timeout), 0) === E_INTERRUPTED) {
      await sleep(1);
      // Like a turn, the next call comes just after libuv has read all sockets.
      await nextTurn();
    }
    this.#isClosing = false;
  }

  #changeMemory(name: string, url: string | undefined, ...values: bigint[]): Failure | undefined {
    // Before the first node exists, any instance can check the arguments.
    const host = memoryNodes ?? this.#host;
    const change = (text: number): Failure | undefined => attempt(host, name, [text, ...values]);
    const failed = url === undefined ? change(0) : host.withBytes(url, change);
    MemoryDescriptor.deliverAll();
    return failed;
  }

  #newRequest(): number {
    const request = this.#host.call("request_new");
    this.#host.call("request_set_report_remaining", request, 1);
    return request;
  }

  #lease(tag: number): number {
    return this.#leases.get(tag) ?? 0;
  }

  #reports(): LogReport[] {
    const reports = [];
    for (let report; (report = this.#host.call("next_report", this.#handle)) !== 0; ) {
      const isOfMemory = this.#host.call("wait_report_reason", report) === REPORT_IN_MEMORY;
      if (!(isOfMemory && hasWarnedOfMemory)) {
        reports.push(logReport(this.#host, report));
      }
      hasWarnedOfMemory ||= isOfMemory;
      this.#host.call("wait_report_free", report);
    }
    return reports;
  }

  /** Calls a function whose last parameter receives an error. */
  #try(name: string, ...values: (number | bigint)[]): Failure | undefined {
    return attempt(this.#host, name, values);
  }

  #submitted(tag: number, failed: Failure | undefined): void {
    if (failed !== undefined) {
      this.#forced.delete(tag);
      this.#runs.delete(tag);
      this.#events.push({ kind: EVENT_DONE, tag, failure: failed });
    }
  }

  #turn(): number {
    const host = this.#host;
    try {
      const status = host.call("process", this.#handle);
      if (status !== 0) {
        throw new Error(host.text("status_text", status));
      }
      const at = now();
      host.withRoom(POINTER * ROWS, (list) => {
        for (let count; (count = host.call("next_events", this.#handle, list, ROWS)) > 0; ) {
          for (let index = 0; index < count; index++) {
            this.#take(host.memory.readUInt32LE(list + POINTER * index));
          }
        }
      });
      if (this.#events.length > 0) {
        this.onEvents(this.#events, at);
        this.#events = [];
      }
      return host.call("timeout_ms", this.#handle);
    } catch (error) {
      this.onBroken(error);
      return -1;
    }
  }

  #take(raw: number): void {
    const host = this.#host;
    const event: Event = { kind: host.call("event_kind", raw), tag: host.call("event_tag", raw) };
    const [status, lease, found] = [host.call("event_status", raw), host.call("event_take_lease", raw), host.call("event_take_inspection", raw)];
    if (status !== 0 || event.kind === EVENT_LEASE_LOST) {
      event.failure = failure(host, status, host.call("event_error", raw));
    }
    if (lease !== 0) {
      this.#leases.set(event.tag, lease);
      const token = Buffer.from(host.token("lease_token", lease)!).toString();
      event.lease = { token, fence: host.call("lease_fence", lease), remaining: this.remaining(event.tag) };
      if (this.#owesMemoryWarning) {
        // The program must have the warning when it gets the lock.
        this.#owesMemoryWarning = false;
        this.fetchReports();
      }
    }
    if (this.#runs.delete(event.tag) && status !== 0) {
      // The program must have the warning about a run that was done long ago when its call returns.
      this.fetchReports();
    }
    if (found !== 0) {
      event.found = inspection(host, found);
      host.call("inspection_free", found);
    }
    if (this.#forced.delete(event.tag)) {
      event.removedCount = host.call("event_removed_count", raw);
    }
    host.call("event_free", raw);
    if (event.kind === EVENT_DONE || event.kind === EVENT_CREDENTIALS_WANTED || event.kind === EVENT_LEASE_LOST) {
      this.#events.push(event);
    }
  }
}
