// What the tests share: the servers of `tools/servers run 5`, servers of their own for tests that kill some, and programs.
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { createRequire } from "node:module";
import { connect, createServer } from "node:net";
import { tmpdir } from "node:os";
import { createInterface } from "node:readline";
import { setImmediate as nextTurn, setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";

import { Client } from "libredlock";

export const ROOT = fileURLToPath(new URL("../../..", import.meta.url));
export const PACKAGE = fileURLToPath(new URL("..", import.meta.url));
export const urls = (process.env["REDLOCK_NODES"] ?? "").split(",");
if (urls[0] === "") {
  throw new Error("start the tests with bindings/node/tests/run: they need servers");
}

/** A machine that runs other tests answers late. */
export const patient = { nodeTimeout: 2000, connectTimeout: 5000, stallTimeout: 5000 };
/** The same for programs that take only URLs. */
export const patientUrls = urls.map((url) => `${url}?timeout=2s&connect_timeout=5s`);

/** The suite runs with each value of REDLOCK_BACKEND. */
export const { backend } = new Client();

/** Loads the packages that `THOROUGH=1 tests/run` installs. Undefined without them. */
export const loadFurther = process.env["REDLOCK_TEST_PACKAGES"] ? createRequire(`${process.env["REDLOCK_TEST_PACKAGES"]}/`) : undefined;

/** Makes a folder that ends with this process. Returns a function for the paths in it. */
export function temporary() {
  const folder = mkdtempSync(`${tmpdir()}/redlock-`);
  process.on("exit", () => rmSync(folder, { recursive: true }));
  return (/** @type {string} */ name) => `${folder}/${name}`;
}

let count = 0;

/** A name that no other test uses. */
export function newName() {
  return `node-${process.pid}-${++count}`;
}

/**
 * Returns a client that is connected to every server. `ready` waits only for a quorum, after which a lock may miss some servers.
 * @param {import("libredlock").ClientOptions} [options]
 */
export async function connected(options, servers = urls) {
  const client = new Client(servers, { ...patient, ...options });
  await client.ready({ timeout: 20_000 });
  await until(() => client.stats().nodes.every(({ isUp }) => isUp));
  return client;
}

/**
 * Runs a test with a client for all servers.
 * @param {(client: Client, name: string) => Promise<void>} body
 * @param {import("libredlock").ClientOptions} [options]
 */
export function withClient(body, options) {
  return async () => {
    const client = await connected(options);
    // Otherwise a test ends while it waits for the loss of a lock.
    const alive = setInterval(() => undefined, 1_000);
    try {
      await body(client, newName());
    } finally {
      clearInterval(alive);
      await client.close({ release: true });
    }
  };
}

/**
 * Runs a test with servers of its own, which it may stop and kill. They end with this process.
 * @param {number} size
 * @param {(urls: string[], pids: number[]) => Promise<void>} body
 */
export function withServers(size, body) {
  return async () => {
    const untilClosed = "echo $REDLOCK_NODES; echo $REDLOCK_TEST_PIDS; read end";
    const command = spawn(`${ROOT}/tools/servers`, ["run", String(size), "--", "sh", "-c", untilClosed], {
      stdio: ["pipe", "pipe", "inherit"],
    });
    const ended = once(command, "exit");
    /** @type {string[]} */
    const lines = [];
    for await (const line of createInterface(command.stdout)) {
      if (lines.push(line) === 2) {
        break;
      }
    }
    const pids = (lines[1] ?? "").split(",").map(Number);
    try {
      await body((lines[0] ?? "").split(","), pids);
    } finally {
      for (const pid of pids) {
        signal(pid, "SIGCONT");
      }
      command.stdin.end("\n");
      await ended;
    }
  };
}

/**
 * Sends a signal to a server, which may have ended.
 * @param {number | undefined} pid
 * @param {NodeJS.Signals} name
 */
export function signal(pid, name) {
  try {
    process.kill(/** @type {number} */ (pid), name);
  } catch {
    // It has ended.
  }
}

/**
 * Runs a program that knows `client` and `name`, unless it is a module or bare. Returns its output, errors and exit code.
 * @param {string} program
 * @param {{ name?: string, module?: boolean, bare?: boolean, args?: string[], env?: object }} [options]
 */
export async function run(program, { name = "", module = false, bare = module, args = [], env = {} } = {}) {
  const prelude = bare
    ? ""
    : `const { Client } = require("libredlock");
       const name = ${JSON.stringify(name)};
       const client = new Client(process.env.REDLOCK_NODES.split(","), ${JSON.stringify(patient)});\n`;
  const input = module ? "--input-type=module" : "--input-type=commonjs";
  const child = spawn(process.execPath, [...args, input, "-e", prelude + program], {
    cwd: PACKAGE,
    env: { ...process.env, REDLOCK_NODES: patientUrls.join(), REDIS_URL: String(patientUrls[0]), ...env },
    timeout: 120_000,
  });
  let [out, error] = ["", ""];
  child.stdout.on("data", (data) => (out += data));
  child.stderr.on("data", (data) => (error += data));
  const [code] = await once(child, "close");
  return { out, error, code };
}

/** @param {import("node:net").Server} server */
export async function listen(server) {
  await once(server.listen(0, "127.0.0.1"), "listening");
  return /** @type {import("node:net").AddressInfo} */ (server.address()).port;
}

/**
 * Returns a loopback port for a server that is about to start. The port is left in the state TIME_WAIT, in which a server can
 * bind it, but the kernel does not offer it to another test.
 */
export async function freePort() {
  const server = createServer((socket) => socket.destroy());
  const port = await listen(server);
  await once(connect(port, "127.0.0.1").resume(), "close");
  await once(server.close(), "close");
  return port;
}

/**
 * Takes one lock with a new client.
 * @param {import("libredlock").Server} url
 * @param {import("libredlock").ClientOptions} [options]
 */
export async function lockOnce(url, options, wait = 10_000) {
  const client = new Client(url, { ...patient, ...options });
  try {
    return await client.using(newName(), { wait }, () => "locked");
  } finally {
    await client.close();
  }
}

/**
 * Reads a table that all packages run.
 * @param {string} name
 */
export function sharedTable(name) {
  return JSON.parse(readFileSync(`${ROOT}/tests/conformance/${name}.json`, "utf8"));
}

/**
 * Waits until a condition is met, and returns its value.
 * @template T
 * @param {() => T} condition
 * @returns {Promise<NonNullable<Awaited<T>>>}
 */
export async function until(condition, patience = 20_000) {
  for (const end = performance.now() + patience; performance.now() < end; await sleep(10)) {
    const value = await condition();
    if (value) {
      return value;
    }
  }
  throw new Error(`not within ${patience} ms: ${condition}`);
}

/**
 * Waits until a signal is aborted, which may have happened already.
 * @param {AbortSignal} signal
 */
export async function aborted(signal) {
  if (!signal.aborted) {
    await once(signal, "abort");
  }
}

/**
 * Waits until a call is in the queue of a lock that another client holds.
 * @param {string} name
 */
export function untilAwaited(name) {
  const hasQueue = async (/** @type {string} */ url) =>
    (await promisify(execFile)("redis-cli", ["-u", url, "exists", `${name}:redlock-queue`])).stdout === "1\n";
  return until(async () => (await Promise.all(urls.map(hasQueue))).includes(true));
}

/**
 * Waits until no server has the key of a lock. The lock needs a TTL of a minute, so that it cannot simply expire.
 * @param {Client} client
 * @param {string} name
 */
export function untilReleased(client, name) {
  return until(async () => (await client.inspect(name)).nodeCountHeld === 0);
}

/**
 * Returns the messages of the package's warnings.
 * @param {() => unknown} body
 */
export async function warningsDuring(body) {
  /** @type {string[]} */
  const messages = [];
  const listener = (/** @type {Error} */ { name, message }) => name === "LockWarning" && messages.push(message);
  process.on("warning", listener);
  try {
    await body();
    await nextTurn();
  } finally {
    process.off("warning", listener);
  }
  return messages;
}
