// Makes the calls of situations.toml with node-redlock 4 or 5, or with its layer.
const { createInterface } = require("node:readline");

const Redis = require("ioredis");

const [library, side, url, kind] = process.argv.slice(2);
const isOld = library === "node-redlock-4";
const loaded = require(`${side === "layer" ? "libredlock/compat/" : ""}redlock${isOld ? "4" : ""}`);
const Redlock = loaded.default ?? loaded;
const lines = createInterface({ input: process.stdin })[Symbol.asyncIterator]();

/** Without this limit, ioredis needs ten seconds and more to give up on each command. */
const connect = () => new Redis(url, { lazyConnect: true, maxRetriesPerRequest: 1 }).on("error", () => undefined);

let client = kind === "url" ? url : kind === "cluster" ? new Redis.Cluster([url]).on("error", () => undefined) : connect();
let names = ["job"];
let held;
let lastError;

/** @type {Record<string, (...numbers: number[]) => Promise<string | void>>} */
const calls = {
  async lock(ttl = 60_000, retryCount = 0, retryDelay = 200) {
    held = await new Redlock([client], { retryCount, retryDelay }).acquire(names, ttl);
  },
  async check() {
    return held.expiration > Date.now() ? "ok" : "false";
  },
  async extend() {
    held = await held.extend(60_000);
  },
  async release() {
    await (isOld ? held.unlock() : held.release());
  },
  async reason() {
    return String(lastError).includes("the same hash tag") ? "hash tag" : "none";
  },
  async defaults() {
    client = new Redis(url).on("error", () => undefined);
  },
  async wrap() {
    client = new Proxy(client, {});
  },
  async enter() {
    await new Redlock([client], { retryCount: 0 }).using(names, 60_000, async () => {
      console.log("inside");
      await lines.next();
    });
  },
  async jobs(count) {
    for (let i = 0; i < count; i++) {
      client = connect();
      await calls.lock();
      await calls.release();
      client.disconnect();
    }
  },
};

/** Version 5 tells a busy lock from a fault only by the servers' votes. @returns {Promise<string>} */
async function nameOf(error) {
  console.error(error);
  lastError = error;
  const votes = Array.isArray(error.attempts) ? (await error.attempts.at(-1))?.votesAgainst : undefined;
  const [vote] = votes?.values() ?? [];
  return error.name + (vote ? `(${vote.name === "ResourceLockedError" ? "locked" : "fault"})` : "");
}

async function main() {
  console.log("ready");
  for await (const line of lines) {
    const [name, ...words] = line.split(" ");
    if (name === "names") {
      names = words;
      console.log("ok");
    } else {
      console.log((await calls[name](...words.map(Number)).catch(nameOf)) ?? "ok");
    }
  }
}

void main();
