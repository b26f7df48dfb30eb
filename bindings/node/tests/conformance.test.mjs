// The scenarios that all packages share. tests/conformance/README.md describes the steps.
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { Redis } from "ioredis";
import { Client, LockError, testing } from "libredlock";

import { newProxy } from "./network.mjs";
import { newServer } from "./own-server.mjs";
import { clusterUrl, masters } from "./shards.mjs";
import { newName, patient, sharedTable, until, urls } from "./support.mjs";

/** @typedef {Record<string, any>} Step */
/**
 * @typedef {object} Scenario
 * @property {string} id
 * @property {object} [when]
 * @property {number} [round_trip_ms]
 * @property {string} [url_query]
 * @property {number} [retry_count]
 * @property {boolean} [own_server]
 * @property {string} [cluster]
 * @property {number} [close_timeout_ms]
 * @property {string} [in_memory]
 * @property {Step[]} steps
 */
/**
 * @typedef {object} Call
 * @property {number} started
 * @property {AbortController} stop
 * @property {AbortSignal[]} signals one for each time that the block was entered
 * @property {(by: string) => void} [finish]
 * @property {{ is: string, message?: string }} [result]
 */

/** @type {{ patience_ms: number, languages: { node: Record<string, any> }, scenarios: Scenario[] }} */
const table = sharedTable("scenarios");
const language = table.languages.node;
const [VALUE, THROWN] = [Symbol("the value of the block"), new Error("the error of the block")];
/** @type {Record<string, string>} */
const OPTIONS = {
  ttl_ms: "ttl",
  wait_ms: "wait",
  min_hold_ms: "minHold",
  max_hold_ms: "maxHold",
  limit: "limit",
  shared: "shared",
  fence: "fence",
  auto_extend: "autoExtend",
  every_ms: "every",
  resume: "resume",
  no_takeover: "noTakeover",
  retry_failed: "retryFailed",
};

/** @type {string[]} */
const warnings = [];
process.on("warning", ({ message }) => warnings.push(message));

/** @param {() => unknown} condition */
const eventually = (condition) => until(condition, table.patience_ms);

/** @param {Record<string, unknown>} given */
function optionsOf({ wait_forever, ...given }) {
  const entries = Object.entries(wait_forever ? { ...given, wait_ms: Infinity } : given).filter(([name]) => name !== "name" && name !== "on_change");
  return Object.fromEntries(entries.map(([name, value]) => [OPTIONS[name] ?? assert.fail(`unknown option ${name}`), value]));
}

/**
 * Stands in for a connection to the server, because a node in memory takes no commands.
 * @param {Client} other
 */
function inMemory(other) {
  return {
    exists: async (/** @type {string} */ name) => Number((await other.inspect(name)).held),
    pttl: async (/** @type {string} */ name) => (await other.inspect(name)).remaining ?? 0,
    del: async (/** @type {string} */ name) => other.unlock(name, (await other.inspect(name)).token ?? ""),
    disconnect: () => undefined,
  };
}

/** The state of one scenario. Each public method is a step. */
class Adapter {
  #name;
  #url;
  #proxy;
  #server;
  #admin;
  #closeTimeout;
  #firstWarning = warnings.length;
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
   * @param {Awaited<ReturnType<typeof newServer>> | undefined} server
   * @param {Scenario} scenario
   * @param {boolean} isInMemory
   * @param {string | undefined} cluster its URL
   */
  constructor(name, proxy, server, { url_query = "", retry_count, close_timeout_ms }, isInMemory, cluster) {
    const record = (/** @type {string} */ event) => (/** @type {string} */ lock) => {
      this.#observed.push([event, lock]);
      assert.ok(!this.#isObserverBroken, "the observer is broken on purpose");
    };
    const observer = { acquired: record("acquired"), notAcquired: record("not_acquired"), released: record("released"), lost: record("lost") };
    const link = proxy ?? server;
    const node = isInMemory ? `memory://per-process/${name}` : (cluster ?? urls[0]);
    const [url, timeouts] = link ? [link.url, {}] : [node + url_query, { ...patient, retryCount: retry_count }];
    this.#name = name;
    this.#url = url;
    this.#proxy = proxy;
    this.#server = server;
    this.#closeTimeout = close_timeout_ms;
    this.#clients = {
      main: new Client(url, { ...timeouts, observer }),
      other: new Client(url, { ...timeouts, label: "web-3:812" }),
    };
    const standIn = isInMemory ? inMemory(this.#client("other")) : cluster === undefined ? undefined : masters;
    this.#admin = standIn ?? new Redis(server?.url ?? String(urls[0]), { lazyConnect: true });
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
    const call = { started: performance.now(), stop: new AbortController(), signals: [] };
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
      once: () => locks.once(name, { every: NaN, ...given, signal: call.stop.signal }, block),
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
    if (by === "shutdown") {
      this.#call(call).stop.abort();
    }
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
  async fill({ options = {} }) {
    for (let count = 0; count < options.limit; count++) {
      (await this.#client().lock(this.#name, optionsOf(options))).detach();
    }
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

  /** @param {Step} step */
  close({ release, is = "value" }) {
    assert.equal(is, "value");
    return this.#client().close({ release, timeout: this.#closeTimeout });
  }

  /** @param {Step} step */
  server({ order }) {
    return (this.#server ?? assert.fail("there is no server of its own")).order(order);
  }

  /** @param {Step} step */
  async force_unlock({ holders, is, any_token, name = this.#name }) {
    const removed = this.#client().forceUnlock(name, { anyToken: any_token });
    if (is === "invalid" || is === "config") {
      await assert.rejects(removed, { code: is.toUpperCase() });
    } else {
      assert.equal(await removed, holders);
    }
  }

  /** @param {Step} step */
  async inspect({ held, holders, last_run, run_holder, has_success, has_age }) {
    const found = await this.#client().inspect(this.#name);
    assert.deepEqual([found.held, holders && found.holders.length], [held, holders]);
    assert.ok(has_age === undefined || [found, ...found.holders].every(({ age }) => (age !== undefined) === has_age), "the age");

    const { state = "none", holder, began, ended, lastSuccess } = found.lastRun ?? {};
    assert.deepEqual([state, holder, lastSuccess instanceof Date], [last_run ?? state, run_holder ?? holder, has_success ?? lastSuccess !== undefined]);
    assert.deepEqual([began instanceof Date, ended instanceof Date], [state !== "none", ["done", "failed", "stopped"].includes(state)]);
  }

  /** @param {Step} step */
  async key({ is, name = this.#name }) {
    if (is === "held") {
      assert.equal(await this.#admin.exists(name), 1);
    } else {
      await eventually(async () => (await this.#admin.exists(name)) === 0);
    }
  }

  /** @param {Step} step */
  async key_ttl({ default: field, max_ms }) {
    const [left, ttl] = [await this.#admin.pttl(this.#name), language[field] ?? 0];
    assert.ok(left > ttl / 3 && left <= (max_ms ?? ttl), `${left} ms`);
  }

  /** @param {Step} step */
  delete_key({ name = this.#name }) {
    return this.#admin.del(name);
  }

  /** @param {Step} step */
  reset_memory({ is }) {
    const reset = () => testing.resetMemory(this.#url);
    return is === "invalid" ? assert.throws(reset, { code: "INVALID" }) : reset();
  }

  /** @param {Step} step */
  advance_memory({ ms, is }) {
    const advance = () => testing.advanceMemory(ms, this.#url);
    return is === "invalid" ? assert.throws(advance, { code: "INVALID" }) : advance();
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
  async logged({ message, times, name = this.#name }) {
    const found = () => warnings.slice(this.#firstWarning).filter((warning) => warning.includes(name) && warning.includes(message));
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

  /**
   * @param {Scenario} scenario
   * @param {boolean} isInMemory
   * @param {import("node:test").TestContext} context
   */
  static async run(scenario, isInMemory, context) {
    const cluster = scenario.cluster && (await clusterUrl(scenario.cluster));
    if (cluster === "") {
      return context.skip("the server cannot form such a cluster");
    }
    const { id, round_trip_ms, own_server, steps } = scenario;
    const name = `${newName()}-${id}`;
    const server = own_server ? await newServer() : undefined;
    const proxy = round_trip_ms === undefined ? undefined : await newProxy(round_trip_ms);
    const adapter = new Adapter(name, proxy, server, scenario, isInMemory, cluster);
    try {
      // This connects in advance. On a busy machine, that could use up the time for which a step expects a key to last.
      if (round_trip_ms !== undefined) {
        await adapter.#admin.exists(name);
      }
      for (const step of JSON.parse(JSON.stringify(steps).replaceAll("$id", name))) {
        await Reflect.apply(Reflect.get(adapter, step["do"]), adapter, [{ ...step, ...step["except"]?.node }]);
      }
    } finally {
      await Promise.all(Object.values(adapter.#clients).map((client) => client.close({ release: true })));
      adapter.#calls.forEach((call) => call.finish?.("return"));
      adapter.#admin.disconnect();
      server?.end();
      testing.mode = undefined;
    }
  }
}

const applicable = table.scenarios.filter(({ when = {} }) => Object.entries(when).every(([name, value]) => language[name] === value));

/**
 * The test mode applies to all clients, and a warning without a lock name may come from any of them.
 * @param {Step} step
 */
const concernsAll = (step) => step["do"] === "test_mode" || (step["do"] === "logged" && step["name"] === "");

const leftOut = process.env["THOROUGH"] ? ["never"] : ["never", "thorough"];
/** @param {Scenario} scenario */
const runsInMemory = ({ round_trip_ms, own_server, in_memory = "" }) => round_trip_ms === undefined && !own_server && !leftOut.includes(in_memory);

/**
 * @param {Scenario[]} scenarios
 * @param {boolean} isInMemory
 */
function describeAll(scenarios, isInMemory) {
  const suffix = isInMemory ? " in memory" : "";
  for (const isAlone of [false, true]) {
    describe((isAlone ? "alone" : "together") + suffix, { concurrency: isAlone ? 1 : 8 }, () => {
      for (const scenario of scenarios.filter(({ steps }) => steps.some(concernsAll) === isAlone)) {
        test(scenario.id + suffix, (context) => Adapter.run(scenario, isInMemory, context));
      }
    });
  }
}

// One after the other, because the package shows only a few warnings about leaders at a time, and a scenario waits for one.
describeAll(applicable.filter(({ in_memory }) => in_memory !== "only"), false);
// A node in memory has no replicas.
if (process.env["REDLOCK_MIN_REPLICAS"] === undefined) {
  describeAll(applicable.filter(runsInMemory), true);
}
