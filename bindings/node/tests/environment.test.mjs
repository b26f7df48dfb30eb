// What REDLOCK_MIN_REPLICAS, REDLOCK_TTL and REDLOCK_RESTART_GUARD do. tests/conformance/README.md describes the shared cases.
import assert from "node:assert/strict";
import { after, test } from "node:test";

import { Redis } from "ioredis";
import { Client } from "libredlock";
import Redlock from "libredlock/compat/redlock";

import { newServer } from "./own-server.mjs";
import { newName, patient, sharedTable, until, urls, warningsDuring } from "./support.mjs";

/** @typedef {Record<string, any>} Fields */

const url = String(urls[0]);
const admin = new Redis(url);
after(() => admin.disconnect());

/** @param {Record<string, string>} variables */
function setVariables(variables) {
  delete process.env["REDLOCK_MIN_REPLICAS"];
  delete process.env["REDLOCK_TTL"];
  delete process.env["REDLOCK_RESTART_GUARD"];
  Object.assign(process.env, variables);
}

/** Returns the time that the key has left under the lock. @param {Fields} given */
async function lockAsIn({ options = {}, url_query = "", lock = {}, form, isInMemory, expect }) {
  const { min_replicas: minReplicas, default_ttl_ms: defaultTtl, restart_guard: restartGuard } = options;
  // A call waits for a missing replica until its timeout.
  const nodeTimeout = expect?.no_quorum ? 500 : patient.nodeTimeout;
  const settings = { ...patient, nodeTimeout, minReplicas, defaultTtl, restartGuard };
  const [client, name] = [new Client((isInMemory ? "memory://per-process" : url) + url_query, settings), newName()];
  try {
    await client.ready({ timeout: 20_000 });
    const block = async () => (isInMemory ? Number((await client.inspect(name)).remaining) : admin.pttl(name));
    return await (form === "lead" ? client.lead(name, { ttl: lock.ttl_ms }, block) : client.using(name, { ttl: lock.ttl_ms, wait: 0 }, block));
  } finally {
    await client.close();
  }
}

/** @type {Fields[]} */
const onServer = sharedTable("environment").cases;
/** @type {Fields[]} */
const inMemory = onServer.map((one) => ({ ...one, id: `${one["id"]} in memory`, expect: one["expect_in_memory"] ?? one["expect"], isInMemory: true }));

for (const { id, variables, expect, ...given } of [...onServer, ...inMemory]) {
  test(id, async () => {
    setVariables(variables);
    if (expect.error || expect.no_quorum) {
      return assert.rejects(lockAsIn({ ...given, expect }), expect.error ? { code: "CONFIG", message: new RegExp(expect.error) } : { code: "NO_QUORUM" });
    }
    const ttl = expect.ttl_ms === "default" ? sharedTable("scenarios").languages.node.ttl_ms : expect.ttl_ms;
    const warnings = await warningsDuring(async () => {
      const left = await lockAsIn(given);
      assert.ok(left > ttl * 0.75 && left <= ttl, `${left} of ${ttl} ms`);
    });
    if (!given["isInMemory"]) {
      assert.match(warnings.join(), new RegExp(expect.warning ?? "^$"));
    }
  });
}

for (const { id, variables, options, outcome } of sharedTable("environment").restarts) {
  test(id, async () => {
    setVariables(variables);
    const server = await newServer();
    const client = new Client(server.url, { ...patient, restartGuard: options?.restart_guard });
    const attempt = () => client.using("job", { wait: 0 }, () => "acquired the lock").catch(String);
    try {
      await server.order("take");
      await until(async () => (await attempt()).includes("held"));
      for (const order of ["free", "kill", "start"]) {
        await server.order(order);
      }
      await until(async () => (await attempt()).includes(outcome));
    } finally {
      await client.close();
      server.end();
    }
  });
}

test("the_compatibility_layer_reads_the_variable_for_the_restart_guard", async () => {
  setVariables({ REDLOCK_RESTART_GUARD: "no" });
  await assert.rejects(async () => new Redlock([url], { retryCount: 0 }).acquire([newName()], 60_000), /REDLOCK_RESTART_GUARD/);
});

test("the_variables_apply_to_an_existing_client_and_are_read_with_the_servers", async () => {
  setVariables({});
  const late = new Client(patient);
  setVariables({ REDLOCK_SERVERS: url, REDLOCK_TTL: "1h" });
  for (const client of [late, new Client(admin, patient)]) {
    assert.ok((await client.lock(newName())).remaining > 3_000_000);
    await client.close();
  }
});

test("the_compatibility_layer_follows_min_replicas_and_does_not_read_the_ttl", async () => {
  setVariables({ REDLOCK_MIN_REPLICAS: "1", REDLOCK_TTL: "soon" });
  const redlock = new Redlock([`${url}?timeout=4s`], { retryCount: 0 });
  await assert.rejects(redlock.acquire([newName()], 60_000), (/** @type {any} */ error) => /0 of 1 replicas/.test(error.cause.message));
  await redlock.quit();
});

test("a_default_ttl_that_makes_no_sense_is_refused", () => {
  assert.throws(() => new Client(url, { defaultTtl: 0 }), { code: "INVALID", message: /defaultTtl/ });
  assert.throws(() => new Client(url, /** @type {any} */ ({ defaultTtl: "30s" })), /defaultTtl is a number of milliseconds/);
  assert.throws(() => new Client(url, /** @type {any} */ ({ ttl: 30_000 })), /set defaultTtl/);
});
