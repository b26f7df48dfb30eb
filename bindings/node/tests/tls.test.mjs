// The shared table of TLS set-ups. The addon runs it against rustls, and the WebAssembly module against the TLS of Node.js.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { resolve } from "node:path";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { inspect } from "node:util";

import { Redis } from "ioredis";

import { Client } from "libredlock";

import { backend, connected, freePort, lockOnce, sharedTable, temporary, withServers } from "./support.mjs";

/**
 * @typedef {object} Setup
 * @property {string} name
 * @property {Record<string, string>} [server]
 * @property {string} [host]
 * @property {{ ca?: string, cert?: string, key?: string, insecure?: boolean }} client
 * @property {string} expect
 * @property {Record<string, string>} [differs]
 * @property {boolean} [files_only]
 */
/** @type {{ script: string[], server_defaults: Record<string, string>, setups: Setup[] }} */
const table = sharedTable("tls");
const folder = temporary()("");
execFileSync("sh", ["-ec", table.script.join("\n")], { cwd: folder, stdio: "pipe" });

/** @param {string | undefined} name */
const path = (name) => name && resolve(folder, name);
/** @param {string | undefined} name */
const contents = (name) => (name === undefined ? undefined : readFileSync(resolve(folder, name)));

/**
 * @param {Redis} admin
 * @param {Record<string, string>} settings
 * @returns {Promise<number>} the port
 */
async function serve(admin, settings) {
  const port = await freePort();
  const pairs = Object.entries(settings).flatMap(([name, value]) => [name, name.endsWith("-file") ? resolve(folder, value) : value]);
  // All at once, because a certificate and its key must match.
  await admin.call("CONFIG", "SET", ...pairs, "tls-port", port);
  return port;
}

test("the_shared_tls_setups_have_their_expected_results", (t) =>
  withServers(1, async ([url]) => {
    const admin = new Redis(String(url));
    t.after(() => admin.disconnect());
    for (const { name, server, host = "127.0.0.1", client, expect, differs, files_only } of table.setups) {
      await t.test(name, async () => {
        const port = await serve(admin, { ...table.server_defaults, ...server });
        const expected = differs?.[backend === "addon" ? "rustls" : "node"] ?? expect;
        const { ca, cert, key, insecure } = client;
        const files = { tlsCaFile: path(ca), tlsCertFile: path(cert), tlsKeyFile: path(key) };
        const forms = files_only ? [files] : [files, { tlsCa: contents(ca), tlsCert: contents(cert), tlsKey: contents(key) }];
        for (const options of forms) {
          const locking = lockOnce(`rediss://${host}:${port}`, { ...options, tlsInsecure: insecure });
          if (expected === "locked") {
            assert.equal(await locking, "locked");
          } else {
            await assert.rejects(locking, { code: "CONFIG", message: new RegExp(expected, "i") });
          }
        }
      });
    }
    admin.disconnect();
  })());

// Such a server issues session tickets, but aborts a handshake that presents one.
test("a_client_connects_again_to_a_server_without_a_session_cache", (t) =>
  withServers(1, async ([url]) => {
    const admin = new Redis(String(url));
    t.after(() => admin.disconnect());
    const settings = { "tls-auth-clients": "yes", "tls-ca-cert-file": "ca.crt", "tls-session-caching": "no" };
    const port = await serve(admin, { ...table.server_defaults, ...settings });
    const files = { tlsCaFile: path("ca.crt"), tlsCertFile: path("client.crt"), tlsKeyFile: path("client.key") };
    const client = await connected(files, [`rediss://127.0.0.1:${port}`]);
    t.after(() => client.close());
    for (let round = 0; round < 3; round++) {
      await admin.call("CLIENT", "KILL", "TYPE", "normal");
      await sleep(50);
      assert.equal(await client.using("job", { wait: 0 }, () => "locked"), "locked");
    }
    await client.close();
    admin.disconnect();
  })());

test("a_key_in_place_of_the_name_of_its_file_is_not_quoted", async () => {
  const key = String(contents("client.key"));
  const files = { tlsCaFile: path("ca.crt"), tlsCertFile: path("client.crt"), tlsKeyFile: key };
  await assert.rejects(lockOnce(`rediss://127.0.0.1:${await freePort()}`, files), (/** @type {Error} */ error) => {
    assert.match(error.message, /is not the path of a file/);
    return !inspect(error).includes(String(key.split("\n")[1]));
  });
});

test("pem_may_end_with_nul_characters", async () => {
  const padded = Buffer.concat([readFileSync(resolve(folder, "ca.crt")), Buffer.alloc(2)]);
  await new Client({ tlsCa: [padded, padded.toString()] }).close();
});

test("pem_in_utf16_is_decoded_or_named_as_the_cause", async () => {
  const bytes = readFileSync(resolve(folder, "ca-utf16.crt"));
  await new Client({ tlsCa: bytes }).close();
  assert.throws(() => new Client({ tlsCa: bytes.toString() }), { name: "TypeError", message: /tlsCa .*it is in UTF-16/ });
});
