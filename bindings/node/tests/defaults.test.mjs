// The library decides these defaults. The tests show that they arrive through each backend.
import assert from "node:assert/strict";
import { execFileSync, spawn, spawnSync } from "node:child_process";
import { once } from "node:events";
import { hostname } from "node:os";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { Client } from "libredlock";

import { connected, newName, patient, run, temporary, until, withServers } from "./support.mjs";

/**
 * @param {string} url
 * @param {string[]} words
 */
const ask = (url, ...words) => execFileSync("redis-cli", ["-u", url, ...words], { encoding: "utf8" }).trim();

test("the_default_label_names_the_host_and_the_process", async () => {
  for (const [label, expected] of [[undefined, `${hostname()}:${process.pid}`], ["", undefined]]) {
    const [client, name] = [await connected({ label }), newName()];
    assert.equal(await client.using(name, async () => (await client.inspect(name)).holder), expected);
    await client.close();
  }
});

test("a_fixed_ttl_is_restored_after_an_empty_restart", async (t) => {
  const path = temporary()("socket");
  const start = () => spawn(process.env["REDIS_SERVER"] ?? "redis-server", ["--port", "0", "--unixsocket", path, "--save", ""], { stdio: "ignore" });
  const hasKey = () => spawnSync("redis-cli", ["-s", path, "EXISTS", "job"], { encoding: "utf8" }).stdout === "1\n";
  let server = start();
  t.after(() => server.kill("SIGKILL"));

  const client = new Client(`unix://${path}`, patient);
  const lease = await client.lock("job", 600_000);
  await sleep(1000); // Work, during which the holder makes no call.
  server.kill("SIGKILL");
  await once(server, "exit");
  server = start();

  await until(hasKey);
  await lease.release();
  await client.close();
});

test("a_new_lock_waits_for_a_replica_unless_min_replicas_is_zero", withServers(2, async ([master = "", replica = ""]) => {
  ask(master, "CONFIG", "SET", "repl-diskless-sync-delay", "0");
  ask(replica, "REPLICAOF", "127.0.0.1", new URL(master).port);
  await until(() => ask(master, "INFO", "replication").includes("state=online"));

  // With another variable set, the package has the library parse all of them.
  for (const [env, waits] of /** @type {const} */ ([[{}, true], [{ REDLOCK_TTL: "1m" }, true], [{ REDLOCK_MIN_REPLICAS: "0" }, false]])) {
    ask(master, "CONFIG", "RESETSTAT");
    const program = 'await new (await import("libredlock")).Client().using("job", () => {});';
    const { code, error } = await run(program, { module: true, env: { ...env, REDIS_URL: master } });
    assert.deepEqual([code, ask(master, "INFO", "commandstats").includes("cmdstat_wait")], [0, waits], error);
  }
}));
