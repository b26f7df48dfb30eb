// The Node.js contestants of benches/languages, which describes the protocol: benchmark.mjs CONTESTANT
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { createInterface } from "node:readline";
import { setImmediate, setTimeout } from "node:timers/promises";

import { Redis } from "ioredis";
import { Mutex, RedlockMutex, Semaphore } from "redis-semaphore";

import { Client } from "libredlock";

/** Zero if a peer keeps its default. */
const RETRY_MS = Number(process.env["BENCH_RETRY_MS"] ?? 0);

/** @param {string} name */
function describePeer(name) {
  const { version } = JSON.parse(readFileSync(new URL(`node_modules/${name}/package.json`, import.meta.url), "utf8"));
  return `${name} ${version.replace(/^v/, "")} with ioredis`;
}

function connectAll() {
  const urls = String(process.env["REDLOCK_NODES"]).split(",");
  return urls.map((url) => new Redis(url));
}

/** Returns the description of a contestant, and a function that waits for a lock, runs the work, and releases the lock.
 * @param {string | undefined} which
 * @returns {[string, (name: string, work: (signal: AbortSignal) => Promise<void>) => Promise<unknown>]} */
function contestant(which) {
  if (which === "using") {
    const client = new Client();
    return ["libredlock", (name, work) => client.using(name, work)];
  }
  if (which === "redlock") {
    // Not by its literal name: the types of this package cannot be found through its `exports`.
    const { default: Redlock, ExecutionError } = createRequire(import.meta.url)(String("redlock"));
    const retries = RETRY_MS ? { retryCount: -1, retryDelay: RETRY_MS, retryJitter: RETRY_MS / 2 } : {};
    const redlock = new Redlock(connectAll(), retries);
    return [
      describePeer(which),
      async (name, work) => {
        let hasLocked = false;
        while (!hasLocked) {
          try {
            await redlock.using([name], 10_000, (/** @type {AbortSignal} */ signal) => {
              hasLocked = true;
              return work(signal);
            });
          } catch (error) {
            if (hasLocked || !(error instanceof ExecutionError)) throw error;
          }
        }
      },
    ];
  }
  if (which === "redis-semaphore") {
    const nodes = connectAll();
    const only = nodes.length === 1 && nodes[0];
    const options = { acquireTimeout: Infinity, ...(RETRY_MS ? { retryInterval: RETRY_MS } : {}) };
    // It gives its holders no signal, so it does not pay for one.
    const { signal } = new AbortController();
    return [
      describePeer(which),
      async (name, work) => {
        const mutex = only ? new Mutex(only, name, options) : new RedlockMutex(nodes, name, options);
        await mutex.acquire();
        await work(signal);
        await mutex.release();
      },
    ];
  }
  throw new Error(`no contestant is named ${which}`);
}

const [description, hold] = contestant(process.argv[2]);

/** It looks at its signal, so that a contestant that offers one has to create it.
 * @param {AbortSignal} signal */
async function yieldOnce(signal) {
  await setImmediate();
  signal.throwIfAborted();
}

/** Returns a function that tells the seconds since this call. */
function stopwatch() {
  const begun = performance.now();
  return () => (performance.now() - begun) / 1000;
}

/** @param {string} prefix
 * @param {number} callers
 * @param {number} seconds */
async function free(prefix, callers, seconds) {
  const elapsed = stopwatch();
  let locks = 0;
  const repeat = async (/** @type {string} */ name) => {
    do {
      await hold(name, yieldOnce);
      locks++;
    } while (elapsed() < seconds);
  };
  await Promise.all(Array.from({ length: callers }, (_, caller) => repeat(`${prefix}/${caller}`)));
  return [locks, elapsed()];
}

/** @param {string} name
 * @param {number} pause
 * @param {number} seconds */
async function contended(name, pause, seconds) {
  const elapsed = stopwatch();
  /** @type {number[]} */
  const times = [];
  do {
    times.push(elapsed());
    await hold(name, async () => {
      times.push(elapsed());
      await setTimeout(pause * 1000);
    });
    await setTimeout(pause * 1000);
  } while (elapsed() < seconds);
  return times;
}

/** Returns a function that runs the work with a permit, on a new client. It returns false if the wait was in vain.
 * @returns {(name: string, limit: number, wait: number, work: () => Promise<true>) => Promise<boolean>} */
function semaphoreClient() {
  if (process.argv[2] === "using") {
    const client = new Client();
    return async (name, limit, wait, work) => (await client.using(name, { limit, wait, skip: true }, work)) ?? false;
  }
  const node = new Redis(String(process.env["REDLOCK_NODES"]));
  return async (name, limit, wait, work) => {
    const semaphore = new Semaphore(node, name, limit, { acquireTimeout: wait });
    if (!(await semaphore.tryAcquire())) return false;
    await work();
    await semaphore.release();
    return true;
  };
}

/** @type {ReturnType<typeof semaphoreClient>[]} */
const semaphoreClients = [];

/** @param {string} name
 * @param {number[]} numbers */
async function crowd(name, [callers = 0, seconds = 0, clients = 1, permits = 1, job = 0, wait = 0]) {
  while (semaphoreClients.length < clients) semaphoreClients.push(semaphoreClient());
  const elapsed = stopwatch();
  let [jobs, failed, longest] = [0, 0, 0];
  const repeat = async (/** @type {ReturnType<typeof semaphoreClient>} */ withPermit) => {
    do {
      const waited = stopwatch();
      const hasWorked = await withPermit(name, permits, wait * 1000, () => {
        longest = Math.max(longest, waited());
        return setTimeout(job * 1000, /** @type {const} */ (true));
      });
      if (hasWorked) {
        jobs++;
      } else {
        failed++;
        longest = Math.max(longest, waited());
      }
    } while (elapsed() < seconds);
  };
  const startCallers = (/** @type {ReturnType<typeof semaphoreClient>} */ client) =>
    Array.from({ length: callers / clients }, () => repeat(client));
  await Promise.all(semaphoreClients.slice(0, clients).flatMap(startCallers));
  return [jobs, elapsed(), failed, longest];
}

/** @type {Client[]} */
const readerClients = [];

/** @param {string} name
 * @param {number} count */
async function readers(name, count) {
  while (readerClients.length < count) readerClients.push(new Client());
  const elapsed = stopwatch();
  /** @type {Promise<number>[]} */
  let entries = [];
  let released = 0;
  await hold(name, async () => {
    // The readers stay, so that no release wakes the next one.
    const read = async () => {
      const entered = elapsed();
      await setTimeout(500);
      return entered;
    };
    entries = readerClients.map((client) => client.using(name, { shared: true }, read));
    await setTimeout(500);
    released = elapsed();
  });
  return [Math.max(...(await Promise.all(entries))) - released];
}

/** Returns a function that makes a single attempt, on a new client. It returns whether it has got the lock.
 * @returns {(name: string) => Promise<boolean>} */
function tryingClient() {
  if (process.argv[2] === "using") {
    const client = new Client();
    return async (name) => (await client.using(name, { skip: true }, () => true)) ?? false;
  }
  const node = new Redis(String(process.env["REDLOCK_NODES"]));
  // It would otherwise sleep for 10 ms after its only attempt.
  return (name) => new Mutex(node, name, { acquireAttemptsLimit: 1, retryInterval: 0 }).tryAcquire();
}

/** @param {string} name
 * @param {number} count */
async function refusals(name, count) {
  const tryLock = tryingClient();
  let seconds = 0;
  await hold(name, async () => {
    // The first attempt has to connect.
    await tryLock(name);
    const elapsed = stopwatch();
    for (let attempt = 0; attempt < count; attempt++) {
      if (await tryLock(name)) throw new Error(`${name} has two holders`);
    }
    seconds = elapsed();
  });
  return [seconds / count];
}

/** @param {string} request */
function answer(request) {
  const [kind, name = "", ...words] = request.split(" ");
  const [number = 0, seconds = 0] = words.map(Number);
  if (kind === "crowd") return crowd(name, words.map(Number));
  if (kind === "readers") return readers(name, number);
  if (kind === "refusals") return refusals(name, number);
  return (kind === "free" ? free : contended)(name, number, seconds);
}

console.log(description);
for await (const line of createInterface(process.stdin)) {
  console.log((await answer(line)).join(" "));
}
// The connections of ioredis would keep the process alive.
process.exit();
