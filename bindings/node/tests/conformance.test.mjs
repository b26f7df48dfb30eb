// The scenarios that all packages share. tests/conformance/README.md describes the steps.
import assert from "node:assert/strict";
import { after, describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { Redis } from "ioredis";
import { Client, LockError, testing } from "libredlock";

import { newProxy } from "./network.mjs";
import { newName, patient, sharedTable, until, urls } from "./support.mjs";

/** @typedef {Record<string, any>} Step */
/** @typedef {{ id: string, when?: object, round_trip_ms?: number, url_query?: string, retry_count?: number, steps: Step[] }} Scenario */
/**
 * @typedef {object} Call
 * @property {number} started
 * @property {AbortSignal[]} signals one for each time that the block was entered
 * @property {(by: string) => void} [finish]
 * @property {{ is: string, message?: string }} [result]
 */

/** @type {{ patience_ms: number, languages: { node: Record<string, any> }, scenarios: Scenario[] }} */
const table = sharedTable("scenarios");
const language = table.languages.node;
const [VALUE, THROWN] = [Symbol("the value of the block"), new Error("the error of the block")];
/** @type {Record<string, string>} */
const OPTIONS = { ttl_ms: "ttl", wait_ms: "wait", min_hold_ms: "minHold", limit: "limit", shared: "shared", fence: "fence", auto_extend: "autoExtend" };

const admin = new Redis(String(urls[0]));
after(() => admin.disconnect());

/** @type {string[]} */
const warnings = [];
process.on("warning", ({ message }) => warnings.push(message));

/** @param {() => unknown} condition */
const eventually = (condition) => until(condition, table.patience_ms);

/** @param {Record<string, unknown>} given */
function optionsOf(given) {
  const entries = Object.entries(given).filter(([name]) => name !== "name" && name !== "on_change");
  return Object.fromEntries(entries.map(([name, value]) => [OPTIONS[name] ?? assert.fail(`unknown option ${name}`), value]));
}

/** The state of one scenario. Each public method is a step. */
class Adapter {
  #name;
  #proxy;
  /** @type {string[][]} */
  #observed = [];
  #isObserverBroken = false;
  /** @type {(string | boolean)[]} */
  #history = [];
  /** @type {number[]} */
  #fences = [];
  /** @type {Record<string, Client>} */
  #clients;
  /** @type {Map<string, Call>} */
  #calls = new Map();
  /** @type {import("libredlock").Lease | undefined} */
  #lease;

  /**
   * @param {string} name
   * @param {import("./network.mjs").SlowProxy | undefined} proxy
   * @param {Scenario} scenario
   */
  constructor(name, proxy, { url_query = "", retry_count }) {
    const record = (/** @type {string} */ event) => (/** @type {string} */ lock) => {
      this.#observed.push([event, lock]);
      assert.ok(!this.#isObserverBroken, "the observer is broken on purpose");
    };
    const observer = { acquired: record("acquired"), notAcquired: record("not_acquired"), released: record("released"), lost: record("lost") };
    const [url, timeouts] = proxy ? [proxy.url, {}] : [urls[0] + url_query, { ...patient, retryCount: retry_count }];
    this.#name = name;
    this.#proxy = proxy;
    this.#clients = {
      main: new Client(url, { ...timeouts, observer }),
      other: new Client(url, { ...timeouts, label: "web-3:812" }),
    };
  }

  #client(name = "main") {
    return this.#clients[name] ?? assert.fail(`unknown client ${name}`);
  }

  /** @param {string} name */
  #call(name) {
    return this.#calls.get(name) ?? assert.fail(`unknown call ${name}`);
  }

  /** @param {Step} step */
  start({ call: id, form, client, block_ms, options = {} }) {
    /** @type {Call} */
    const call = { started: performance.now(), signals: [] };
    const block = (/** @type {AbortSignal} */ signal) =>
      new Promise((resolve, reject) => {
        call.signals.push(signal);
        this.#history.push("entered");
        call.finish = (by) => (by === "return" ? resolve(VALUE) : reject(by === "stop" ? signal.reason : THROWN));
        if (block_ms) {
          setTimeout(call.finish, block_ms, "return");
        }
      }).finally(() => this.#history.push("ended"));
    /** @type {Record<string, (leads: boolean) => void>} */
    const callbacks = { record: (leads) => void this.#history.push(leads), throw: () => assert.fail(THROWN) };
    const [locks, name, given] = [this.#client(client), options.name ?? this.#name, optionsOf(options)];
    /** @type {Record<string, () => Promise<unknown>>} */
    const forms = {
      block: () => locks.using(name, given, block),
      skip: () => locks.using(name, { ...given, skip: true }, block),
      lead: () =>
        locks.lead(name, { ...given, onChange: callbacks[options.on_change] }, ({ signal, fence = 0 }) => {
          this.#fences.push(fence);
          return block(signal);
        }),
    };
    this.#calls.set(id, call);
    (forms[form] ?? assert.fail(`unknown form ${form}`))().then(
      (value) => (call.result = { is: value === VALUE ? "value" : value === undefined ? "skipped" : "another value" }),
      (error) => {
        const is = error === THROWN ? "thrown" : error instanceof LockError ? error.code.toLowerCase() : String(error);
        call.result = { is, message: error.message };
      },
    );
  }

  /** @param {Step} step */
  entered({ call, times }) {
    return eventually(() => this.#call(call).signals.length === times);
  }

  /** @param {Step} step */
  async pending({ call, ms }) {
    await sleep(ms);
    assert.deepEqual([this.#call(call).signals, this.#call(call).result], [[], undefined]);
  }

  /** @param {Step} step */
  async told({ call, is }) {
    const signal = this.#call(call).signals.at(-1);
    await eventually(() => signal?.aborted);
    assert.ok(is === undefined || signal?.reason.code === is.toUpperCase(), signal?.reason);
  }

  /** @param {Step} step */
  finish({ call, by }) {
    (this.#call(call).finish ?? assert.fail("the block is not running"))(by);
  }

  /** @param {Step} step */
  async result({ call, is, message = "" }) {
    const result = await until(() => this.#call(call).result, table.patience_ms);
    assert.equal(result.is, is, result.message);
    assert.ok((result.message ?? "").includes(message), result.message);
  }

  /** @param {Step} step */
  elapsed({ call, min_ms, max_ms }) {
    const passed = performance.now() - this.#call(call).started;
    assert.ok(passed >= min_ms && passed <= max_ms, `${passed} ms`);
  }

  /** @param {Step} step */
  terms({ count }) {
    assert.deepEqual(this.#history, Array(count).fill([true, "entered", "ended", false]).flat());
    assert.ok(this.#fences.every((fence, term) => fence > (this.#fences[term - 1] ?? 0)), this.#fences.join());
  }

  /** @param {Step} step */
  async acquire({ options = {} }) {
    this.#lease = await this.#client().lock(options.name ?? this.#name, optionsOf(options));
  }

  /** @param {Step} step */
  lease({ action, name }) {
    const lease = this.#lease ?? assert.fail("there is no lease");
    /** @type {Record<string, () => unknown>} */
    const actions = {
      release: () => lease.release(),
      detach: () => lease.detach(),
      drop_min_hold: () => lease.dropMinHold(),
      unlock_token: () => this.#client("other").unlock(name, lease.token),
    };
    return (actions[action] ?? assert.fail(`unknown action ${action}`))();
  }

  close() {
    return this.#client().close();
  }

  /** @param {Step} step */
  async inspect({ held, holders }) {
    const found = await this.#client().inspect(this.#name);
    assert.deepEqual([found.held, holders && found.holders.length], [held, holders]);
  }

  /** @param {Step} step */
  async key({ is, name = this.#name }) {
    if (is === "held") {
      assert.equal(await admin.exists(name), 1);
    } else {
      await eventually(async () => (await admin.exists(name)) === 0);
    }
  }

  /** @param {Step} step */
  async key_ttl({ default: field, max_ms }) {
    const [left, ttl] = [await admin.pttl(this.#name), language[field] ?? 0];
    assert.ok(left > ttl / 3 && left <= (max_ms ?? ttl), `${left} ms`);
  }

  /** @param {Step} step */
  delete_key({ name = this.#name }) {
    return admin.del(name);
  }

  /** @param {Step} step */
  pause({ ms }) {
    return (this.#proxy ?? assert.fail("there is no proxy")).pause(ms);
  }

  /** @param {Step} step */
  sleep({ ms }) {
    return sleep(ms);
  }

  /** @param {Step} step */
  async observed({ events }) {
    await eventually(() => this.#observed.length >= events.length);
    assert.deepEqual(this.#observed, events.map((/** @type {string} */ event) => [event, this.#name]));
  }

  /** @param {Step} step */
  async logged({ message, times }) {
    const found = () => warnings.filter((warning) => warning.includes(this.#name) && warning.includes(message));
    await eventually(() => found().length >= (times ?? 1));
    assert.ok(times === undefined || found().length === times, found().join("\n"));
  }

  break_observer() {
    this.#isObserverBroken = true;
  }

  /** @param {Step} step */
  test_mode({ mode }) {
    testing.mode = mode;
  }

  lose() {
    testing.lose(this.#name);
  }

  /** @param {Scenario} scenario */
  static async run(scenario) {
    const { id, round_trip_ms, steps } = scenario;
    const name = `${newName()}-${id}`;
    const adapter = new Adapter(name, round_trip_ms === undefined ? undefined : await newProxy(round_trip_ms), scenario);
    try {
      for (const step of JSON.parse(JSON.stringify(steps).replaceAll("$id", name))) {
        await Reflect.apply(Reflect.get(adapter, step["do"]), adapter, [{ ...step, ...step["except"]?.node }]);
      }
    } finally {
      await Promise.all(Object.values(adapter.#clients).map((client) => client.close()));
      adapter.#calls.forEach((call) => call.finish?.("return"));
      testing.mode = undefined;
    }
  }
}

const applicable = table.scenarios.filter(({ when = {} }) => Object.entries(when).every(([name, value]) => language[name] === value));

// The test mode applies to all clients, so its scenarios run alone.
for (const inTestMode of [false, true]) {
  describe(inTestMode ? "in_the_test_mode" : "on_a_server", { concurrency: inTestMode ? 1 : 8 }, () => {
    for (const scenario of applicable.filter(({ steps }) => steps.some((step) => step["do"] === "test_mode") === inTestMode)) {
      test(scenario.id, () => Adapter.run(scenario));
    }
  });
}
