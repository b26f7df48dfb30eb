// Existing clients of ioredis and node-redis as servers: the table that all packages share, and settings that only these have.
import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { createInterface } from "node:readline";
import { after, describe, test } from "node:test";

import { Client, testing } from "libredlock";
import Redlock from "libredlock/compat/redlock";

import { describeAll } from "../lib/servers.js";
import { loadFurther, lockOnce, newName, patient, ROOT, run, sharedTable, warningsDuring } from "./support.mjs";

/** @typedef {Record<string, any>} Settings */

// Without their types, which differ from version to version.
const load = createRequire(import.meta.url);
const [ioredis, redis] = [load(String("ioredis")), load(String("redis"))];

const servers = spawn(`${ROOT}/tests/conformance/client-servers`, { stdio: ["pipe", "pipe", "inherit"] });
after(() => void servers.stdin.end());
/** @type {Settings} */
const values = JSON.parse((await once(createInterface(servers.stdout), "line"))[0]);
/** @type {{ name: string, settings: Settings, expect: Settings, differences?: Settings }[]} */
const cases = JSON.parse(JSON.stringify(sharedTable("clients").cases), (_, text) =>
  typeof text === "string" ? (values[/^\$\{([^}]*)\}$/.exec(text)?.[1] ?? ""] ?? text.replaceAll(/\$\{(.*?)\}/g, (_, name) => values[name])) : text,
);

/** @param {Settings} settings */
const set = (settings) => Object.fromEntries(Object.entries(settings).filter(([, value]) => value !== undefined));

/** @param {Settings} s */
function tlsOf(s) {
  const pem = (/** @type {string} */ part) => s[`tls_${part}_pem`] ?? (s[`tls_${part}_file`] && readFileSync(s[`tls_${part}_file`]));
  return s.tls && set({ ca: pem("ca"), cert: pem("cert"), key: pem("key"), passphrase: s.tls_key_password, rejectUnauthorized: s.tls_verify });
}

/** Without this, a cluster client of ioredis checks the certificate against an IP address. */
const keepHostName = (/** @type {string} */ host, /** @type {Function} */ done) => done(null, host);

/** Returns a function that builds a client, or nothing if the library has no such setting. @param {any} library */
const withIoredis = (library) => (/** @type {Settings} */ s) => {
  const { host, port, path, db, username, password, sentinels } = s;
  const options = set({ host, port, path, db, username, password, tls: tlsOf(s), keyPrefix: s.prefix, lazyConnect: true });
  if (s.provider) {
    return undefined;
  }
  if (s.kind === "double") {
    return new (load(String("ioredis-mock")))(options);
  }
  if (s.kind === "cluster") {
    const dnsLookup = s.tls && keepHostName;
    return new library.Cluster(s.members, set({ redisOptions: options, natMap: s.address_map && {}, dnsLookup, lazyConnect: true }));
  }
  const all = { ...options, ...set({ sentinels, name: s.master, sentinelPassword: s.sentinel_password, role: s.role && "slave" }) };
  return s.url ? new library.Redis(s.url, all) : new library.Redis(all);
};

/** @param {any} library @param {number} version */
const withNodeRedis = (library, version, create = "createClient") => (/** @type {Settings} */ s) => {
  const { url, host, port, path, username, password, kind = "plain" } = s;
  const credentialsProvider = s.provider && { type: "async-credentials-provider", credentials: async () => s.provider };
  const socket = set({ host, port, path, tls: s.tls, ...tlsOf(s) });
  const options = set({ url, socket, username, password, database: s.db, credentialsProvider, keyPrefix: s.prefix });
  const hasKind = kind === "plain" || (kind !== "double" && version > 4 && create === "createClient");
  if (!hasKind || s.role || (s.prefix && version < 6) || (s.provider && version < 5)) {
    return undefined;
  }
  if (kind === "cluster") {
    const rootNodes = s.members.map((/** @type {object} */ member) => ({ socket: member }));
    return library.createCluster({ rootNodes, defaults: options, nodeAddressMap: s.address_map && {} });
  }
  const sentinels = { name: s.master, sentinelRootNodes: s.sentinels, sentinelClientOptions: { password: s.sentinel_password } };
  return kind === "sentinel" ? library.createSentinel({ ...sentinels, nodeClientOptions: options }) : library[create](options);
};

/** @type {Record<string, (settings: Settings) => any>} */
const libraries = {
  "ioredis 5": withIoredis(load(String("ioredis-5"))),
  "ioredis 6": withIoredis(ioredis),
  "node-redis 4": withNodeRedis(load(String("node-redis-4")), 4),
  "node-redis 5": withNodeRedis(load(String("node-redis-5")), 5),
  "node-redis 5 pool": withNodeRedis(load(String("node-redis-5")), 5, "createClientPool"),
  "node-redis 6": withNodeRedis(redis, 6),
  "node-redis 6 pool": withNodeRedis(redis, 6, "createClientPool"),
  ...(loadFurther && {
    "ioredis 4.28": withIoredis({ Redis: loadFurther("ioredis-4"), Cluster: loadFurther("ioredis-4").Cluster }),
    "node-redis 4.1": withNodeRedis(loadFurther("node-redis-4.1"), 4),
    "node-redis 5.0": withNodeRedis(loadFurther("node-redis-5.0"), 5),
    "node-redis 5.0 pool": withNodeRedis(loadFurther("node-redis-5.0"), 5, "createClientPool"),
  }),
};
/** @type {Record<string, RegExp>} */
const NAMES = { address_map: /natMap|nodeAddressMap/, role: /role/ };

/** @param {any} theirs @param {Settings} expect */
async function locksOn(theirs, { server, masters = { "": server }, db = 0, key_prefix = "" }) {
  const client = new Client(theirs, patient);
  const login = server === "open" ? [] : ["--no-auth-warning", "-a", values.password];
  try {
    for (const [tag, master] of Object.entries(masters)) {
      const name = tag + newName();
      const words = ["-s", values[`${master}.control`], ...login, "-n", String(db), "exists", key_prefix + name];
      assert.equal(await client.using(name, { wait: 20_000 }, () => execFileSync("redis-cli", words).toString()), "1\n");
    }
  } finally {
    await client.close();
  }
}

/** @param {any} theirs @param {Settings} expect */
async function check(theirs, expect) {
  if (expect.result === "refused") {
    assert.throws(() => new Client(theirs), NAMES[expect.setting] ?? new RegExp(expect.mentions, "i"));
  } else if (expect.result === "fails") {
    const error = await lockOnce(theirs).then(assert.fail, (/** @type {any} */ error) => error);
    assert.deepEqual([error.code, error.message.includes("not-the-secret"), error.message.includes(expect.mentions ?? "")], ["CONFIG", false, true]);
  } else {
    // On a busy machine, connecting may take long enough for a warning of its own.
    const warnings = (await warningsDuring(() => locksOn(theirs, expect))).filter((warning) => !warning.endsWith("not connected yet"));
    assert.deepEqual(warnings, []);
  }
}

/** Clients change their settings while they connect. @param {any} theirs @param {Settings} expect */
async function checkAfterUse(theirs, expect) {
  theirs.on("error", () => undefined);
  try {
    await theirs.connect();
    await theirs.get("any");
    await check(theirs, expect);
  } finally {
    await (theirs.destroy ?? theirs.disconnect).call(theirs);
  }
}

for (const [library, build] of Object.entries(libraries)) {
  describe(library, () => {
    for (const { name, settings, expect, differences = {} } of cases) {
      const theirs = build(settings);
      const expected = (differences[String(library.split(" ")[0])] ?? differences.node)?.expect ?? expect;
      if (theirs !== undefined) {
        test(name, () => check(theirs, expected));
      }
      if (theirs !== undefined && process.env["THOROUGH"] && expected.result === "locks") {
        test(`${name}, after use`, { timeout: 60_000 }, () => checkAfterUse(build(settings), expected));
      }
    }
  });
}

const { password, ca_pem: ca } = values;
const secured = { host: "127.0.0.1", port: values["secured.port"] };
const secure = { host: "127.0.0.1", port: values["open.tls_port"] };
const lazy = (/** @type {object} */ options) => new ioredis.Redis({ lazyConnect: true, ...options });

test("cluster_members_may_be_urls_and_ports", async () => {
  const port = values["cluster.port"];
  for (const member of [`redis://127.0.0.1:${port}`, `127.0.0.1:${port}`, port]) {
    const theirs = new ioredis.Cluster([member], { lazyConnect: true, dnsLookup: keepHostName, redisOptions: { password, keyPrefix: "k:" } });
    await check(theirs, { server: "cluster", key_prefix: "k:" });
  }
  await check(redis.createCluster({ rootNodes: [{ url: `redis://127.0.0.1:${port}` }], defaults: { password } }), { server: "cluster" });
});

test("a_cluster_client_with_another_database_is_refused", () => {
  const url = `redis://127.0.0.1:${values["cluster.port"]}`;
  /** @type {[theirs: any, ofLocks: number, ofClient?: number][]} */
  const rows = [
    [new ioredis.Cluster([url], { lazyConnect: true, redisOptions: { db: 3 } }), 0, 3],
    [new ioredis.Cluster([`${url}/4`], { lazyConnect: true, redisOptions: { db: 0 } }), 0],
    [redis.createCluster({ rootNodes: [{ url: `${url}/0` }], defaults: { database: 3 } }), 0, 3],
    [redis.createCluster({ rootNodes: [{ url: `${url}/2` }] }), 2, 0],
    [redis.createCluster({ rootNodes: [{ url }], defaults: { database: 3 } }), 3],
    [redis.createCluster({ rootNodes: [{ url: `${url}/0` }] }), 0],
  ];
  for (const [theirs, ofLocks, ofClient] of rows) {
    if (ofClient === undefined) {
      assert.deepEqual(describeAll(theirs).urls, [`${url}/${ofLocks}`]);
    } else {
      assert.throws(() => describeAll(theirs), RegExp(`would use database ${ofLocks}, .* uses database ${ofClient}`));
    }
  }
});

test("tls_is_used_if_any_setting_asks_for_it", async () => {
  const [plain, asking] = ["redis", "rediss"].map((scheme) => `${scheme}://127.0.0.1:${secure.port}`);
  const socket = { tls: true, ca };
  await check(load(String("node-redis-4")).createClient({ url: plain, socket }), { server: "open" });
  for (const theirs of [
    redis.createCluster({ rootNodes: [{ url: plain }], defaults: { socket } }),
    redis.createCluster({ rootNodes: [{ url: plain }, { url: asking }] }),
    new ioredis.Cluster([plain, asking], { lazyConnect: true }),
    new ioredis.Cluster([asking], { lazyConnect: true, redisOptions: { tls: false } }),
  ]) {
    assert.deepEqual(describeAll(theirs).urls, [`${asking}/0`]);
  }
  assert.throws(() => describeAll(lazy({ path: values["open.path"], tls: { ca } })), /not used on a Unix socket/);
});

test("min_replicas_in_the_url_of_a_client_is_honoured", async () => {
  const query = "?min_replicas=1";
  const url = `redis://127.0.0.1:${values["open.port"]}${query}`;
  await assert.rejects(lockOnce(new ioredis.Redis(url, { lazyConnect: true }), {}, 0), { code: "NO_QUORUM" });
  for (const theirs of [
    new ioredis.Redis(values["open.path"] + query, { lazyConnect: true }),
    new ioredis.Redis(url, { lazyConnect: true, sentinels: [secured], name: "main" }),
    new ioredis.Cluster([secured, url], { lazyConnect: true }),
    redis.createClient({ url }),
    redis.createClientPool({ url }),
    redis.createCluster({ rootNodes: [{ socket: secured }, { url }] }),
    redis.createClient({ url: `unix://${encodeURI(values["open.path"])}${query}` }),
  ]) {
    assert.match(describeAll(theirs).urls.join(), /[?&]min_replicas=1$/);
  }
  assert.throws(() => new Client(redis.createClient({ url: `${url}x` })), { code: "CONFIG", message: /min_replicas/ });
});

test("connected_clients_and_their_proxies_have_the_same_settings", async () => {
  const options = () => ({ url: `redis://:${encodeURIComponent(password)}@127.0.0.1:${secured.port}/7` });
  for (const theirs of [redis.createClient(options()), redis.createClientPool(options())]) {
    await theirs.connect();
    await check(theirs.withTypeMapping({}), { server: "secured", db: 7 });
    const redlock = new Redlock([theirs]);
    await (await redlock.acquire([newName()], 10_000)).release();
    await redlock.quit();
    assert.equal(theirs.isOpen, false);
  }
});

test("ioredis_uses_tls_for_a_master_behind_sentinels_only_if_told_to", () => {
  const sentinels = [{ host: "127.0.0.1", port: values["sentinel.port"] }];
  const theirs = lazy({ sentinels, name: values["sentinel.master"], sentinelPassword: values["sentinel.password"], password, tls: { ca } });
  return check(theirs, { server: "secured" });
});

test("sentinels_and_their_master_have_separate_tls_settings", async () => {
  const sentinels = [{ host: "127.0.0.1", port: values.closed_port }];
  const insecure = { rejectUnauthorized: false };
  for (const [tls, sentinelTLS, url] of [
    [undefined, {}, "redis+sentinel://*?sentinel_ssl=true"],
    [insecure, undefined, "rediss+sentinel://*?ssl_cert_reqs=none&sentinel_ssl=false"],
    [insecure, {}, "rediss+sentinel://*?ssl_cert_reqs=none&sentinel_ssl_cert_reqs=required"],
    [{}, insecure, "rediss+sentinel://*?sentinel_ssl_cert_reqs=none"],
    [{ ca }, { ca }, "rediss+sentinel://*"],
  ]) {
    const theirs = lazy({ sentinels, name: "main", tls, sentinelTLS, enableTLSForSentinelMode: true });
    assert.deepEqual(describeAll(theirs).urls, [String(url).replace("*", `127.0.0.1:${values.closed_port}/main/0`)]);
    await new Client(theirs).close();
  }
});

test("each_of_several_servers_has_its_own_provider_or_none", async () => {
  const credentialsProvider = { type: "async-credentials-provider", credentials: async () => ({ password }) };
  const both = [`redis://127.0.0.1:${values["open.port"]}`, redis.createClient({ socket: secured, credentialsProvider })];
  const client = new Client(both, patient);
  assert.equal(await client.using(newName(), { wait: 20_000 }, () => "locked"), "locked");
  await client.close();
  assert.equal(describeAll(redis.createClient({ socket: secured, password })).providers, undefined);
});

test("a_tls_setting_that_is_not_honoured_is_named", () => {
  const tls = { ca, checkServerIdentity: () => undefined, servername: "127.0.0.1" };
  assert.throws(() => new Client(lazy({ ...secure, tls, keyPrefix: "shop:" })), /checkServerIdentity is not supported.*keyPrefix: "shop:"/);
  assert.throws(() => new Client(redis.createClientPool({ socket: { ...secure, ...tls, tls: true } })), /checkServerIdentity is not supported/);
  assert.throws(() => new Client(lazy({ Connector: class {} })), /Connector is not supported/);
  const both = [lazy({ ...secure, tls: { ca } }), lazy({ ...secured, tls: { ca: values.cert_pem } })];
  assert.throws(() => new Client(both), /differ in the TLS setting ca.*tlsCa/);
});

test("a_tls_setting_that_cannot_weaken_a_lock_only_causes_a_warning", async () => {
  const warnings = await warningsDuring(() => lockOnce(lazy({ ...secure, tls: { ca, minVersion: "TLSv1.3" } })));
  assert.match(warnings.join(), /minVersion is ignored/);
});

test("the_options_of_the_lock_client_replace_the_certificates_of_the_redis_client", async () => {
  assert.equal(await lockOnce(lazy({ ...secure, tls: { ca: values.cert_pem } }), { tlsCaFile: values.ca_file }), "locked");
});

test("only_real_booleans_weaken_tls", async () => {
  for (const value of ["false", "true", 1]) {
    assert.throws(() => new Client(`rediss://127.0.0.1:${secure.port}`, /** @type {any} */ ({ tlsInsecure: value })), TypeError);
  }
  for (const rejectUnauthorized of ["false", 0, null]) {
    await assert.rejects(lockOnce(lazy({ ...secure, tls: { rejectUnauthorized } })), { code: "CONFIG", message: /trusted CA/ });
  }
  assert.throws(() => new Client(`rediss://127.0.0.1:${secure.port}`, { tlsCa: values.ca_file }), /contents of a file, not its path/);
  assert.throws(() => new Client(`rediss://127.0.0.1:${secure.port}`, { tlsCa: Buffer.alloc(0) }), /it is empty/);
});

test("the_extra_cas_of_node_apply_to_an_existing_client", async () => {
  const program = `
    const theirs = new (require("ioredis"))({ ...${JSON.stringify(secure)}, tls: {}, lazyConnect: true });
    new (require("libredlock").Client)(theirs, ${JSON.stringify(patient)}).using("extra", () => console.log("locked"));`;
  const { out, error } = await run(program, { bare: true, env: { NODE_EXTRA_CA_CERTS: values.ca_file, SSL_CERT_FILE: "" } });
  assert.equal(out + error, "locked\n");
});

test("an_existing_client_trusts_only_the_default_cas_of_node", async () => {
  const lock = `
    const theirs = new (require("ioredis"))({ ...${JSON.stringify(secure)}, tls: {}, lazyConnect: true });
    new (require("libredlock").Client)(theirs, ${JSON.stringify(patient)}).using("default", () => "locked").catch((error) => error.code).then(console.log);`;
  const trust = (/** @type {string} */ list) => `const tls = require("node:tls"); tls.setDefaultCACertificates(${list});`;
  const [none, system] = [{ NODE_EXTRA_CA_CERTS: "", SSL_CERT_FILE: "" }, { NODE_EXTRA_CA_CERTS: "", SSL_CERT_FILE: values.ca_file }];
  const results = await Promise.all([
    run(trust(`[require("node:fs").readFileSync(${JSON.stringify(values.ca_file)})]`) + lock, { bare: true, env: none }),
    run(trust("tls.rootCertificates") + lock, { bare: true, env: system }),
    run(lock, { bare: true, env: system, args: ["--use-openssl-ca"] }),
    run(lock, { bare: true, env: system, args: ["--use-system-ca"] }),
  ]);
  assert.deepEqual(results.map(({ out, error }) => out + error), ["locked\n", "CONFIG\n", "locked\n", "locked\n"]);
});

test("a_client_is_recognised_inside_the_sandbox_of_jest", async () => {
  const sandboxed = load("./another-realm.cjs")();
  for (const theirs of [lazy({ ...secured, password }), redis.createClientPool({ socket: secured, password })]) {
    const client = new sandboxed.Client(theirs, patient);
    assert.equal(await client.using(newName(), () => "locked"), "locked");
    await client.close();
  }
});

test("a_test_double_works_in_the_test_mode_that_is_turned_on_later", async (t) => {
  const client = new Client(libraries["ioredis 6"]?.({ kind: "double" }));
  await assert.rejects(client.lock("orders"), { code: "CONFIG", message: /test double.*memory:\/\/per-process/ });
  t.after(() => (testing.mode = undefined));
  testing.mode = "bypass";
  assert.equal(await client.using("orders", () => "done"), "done");
});

test("a_client_whose_settings_are_hidden_is_refused", () => {
  const cluster = load(String("node-redis-4")).createCluster({ rootNodes: [{ socket: secured }] });
  assert.throws(() => new Client(cluster), /cannot be read: pass a URL instead.*node-redis 5/);
});

test("a_client_for_several_databases_is_refused", () => {
  const databases = [1, 2].map((database) => ({ options: { socket: secured, password, database } }));
  const { client } = redis.createMultiDbClient({ databases });
  for (const theirs of [client, client.withTypeMapping({})]) {
    assert.throws(() => new Client(theirs), /createMultiDbClient.*same URL/);
  }
});

test("a_pool_cluster_or_sentinel_client_for_several_databases_is_refused", () => {
  const kinds = {
    createMultiDbClientPool: { socket: secured },
    createMultiDbCluster: { rootNodes: [{ socket: secured }] },
    createMultiDbSentinel: { name: "main", sentinelRootNodes: [secured] },
  };
  for (const [create, options] of Object.entries(kinds)) {
    const { client } = redis[create]({ databases: [{ options }] });
    assert.throws(() => new Client(client), /cannot be read: pass a URL instead/);
  }
});
