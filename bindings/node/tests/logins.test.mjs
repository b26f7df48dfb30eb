// TLS, password files and kinds of addresses. With the WebAssembly module, Node.js does these for the library.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { copyFileSync, writeFileSync } from "node:fs";
import { connect, createServer } from "node:net";
import { test } from "node:test";

import { Redis } from "ioredis";
import { Client } from "libredlock";

import { freePort, listen, lockOnce, newName, patient, run, signal, temporary, until, urls, withServers } from "./support.mjs";

const file = temporary();

/**
 * @param {string} name
 * @param {string} [issuer] none: a CA
 */
function certify(name, issuer) {
  const own = `req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=${name} -keyout ${name}.key -out ${name}.crt`;
  const signed = ` -CA ${issuer}.crt -CAkey ${issuer}.key -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:127.0.0.1`;
  execFileSync("openssl", (issuer ? own + signed : own).split(" "), { cwd: file(""), stdio: "pipe" });
}
certify("ca");
certify("other-ca");
certify("good", "ca");
certify("stranger", "other-ca");
const login = { tlsCaFile: file("ca.crt"), tlsCertFile: file("good.crt"), tlsKeyFile: file("good.key") };

/**
 * Runs a test with a server that also speaks TLS, and requires certificates of its clients.
 * @param {(url: string, admin: Redis, pid: number | undefined) => Promise<void>} body
 */
function withTls(body) {
  return withServers(1, async ([url], [pid]) => {
    const admin = new Redis(String(url));
    try {
      const port = await freePort();
      const settings = { "ca-cert-file": login.tlsCaFile, "cert-file": login.tlsCertFile, "key-file": login.tlsKeyFile, port };
      for (const [name, value] of Object.entries(settings)) {
        await admin.config("SET", `tls-${name}`, value);
      }
      await body(`rediss://127.0.0.1:${port}`, admin, pid);
    } finally {
      admin.disconnect();
    }
  });
}

test("a_port_without_tls_is_told_from_a_handshake_that_breaks_off", async (t) => {
  let reply = "";
  const server = createServer((socket) => socket.on("error", () => undefined).once("data", () => socket.end(reply)));
  t.after(() => void server.close());
  const url = `rediss://127.0.0.1:${await listen(server)}`;
  await assert.rejects(lockOnce(url, login, 300), { code: "NO_QUORUM" });
  reply = "-ERR unknown command\r\n";
  await assert.rejects(lockOnce(url, login), { code: "CONFIG", message: /does not speak TLS/ });
});

test(
  "renewed_certificates_and_passwords_are_read",
  withTls(async (url, admin) => {
    const renew = async (/** @type {string} */ name, /** @type {string} */ ca) => {
      ["crt", "key"].forEach((part) => copyFileSync(file(`${name}.${part}`), file(`current.${part}`)));
      writeFileSync(file("password"), `${name}\n`);
      await admin.config("SET", "requirepass", name);
      await admin.config("SET", "tls-ca-cert-file", file(ca));
      await admin.call("CLIENT", "KILL", "USER", "default");
    };
    await renew("good", "ca.crt");
    const files = { tlsCertFile: file("current.crt"), tlsKeyFile: file("current.key"), passwordFile: file("password") };
    const client = new Client(url, { ...patient, ...login, ...files });
    await client.ready();
    await renew("stranger", "other-ca.crt");
    assert.equal(await client.using(newName(), { wait: 20_000 }, () => "locked"), "locked");
    await client.close();
    await assert.rejects(lockOnce(url, { ...login, passwordFile: file("none") }), { code: "CONFIG", message: /password_file is not the path of a file/ });
  }),
);

test(
  "a_stalled_connection_with_tls_is_replaced",
  withTls(async (url, _admin, pid) => {
    const client = new Client(url, { ...patient, ...login, nodeTimeout: 300, stallTimeout: 600 });
    await client.ready();
    signal(pid, "SIGSTOP");
    await assert.rejects(client.lock(newName(), { wait: 2_000 }), { code: "NO_QUORUM" });
    signal(pid, "SIGCONT");
    assert.equal(await client.using(newName(), { wait: 20_000 }, () => "locked"), "locked");
    await client.close();
  }),
);

test(
  "process_exit_releases_many_locks_through_tls",
  withTls(async (url, admin) => {
    const { code, error } = await run(`
      const secure = new Client("${url}", ${JSON.stringify({ ...patient, ...login })});
      Promise.all(Array.from({ length: 100 }, (_, i) => secure.lock("exit-" + i, 60_000))).then(() => process.exit(3));`);
    assert.equal(code, 3, error);
    await until(async () => (await admin.keys("exit-*")).length === 0);
  }),
);

test("a_server_has_a_name_or_a_unix_socket", async (t) => {
  const { port } = new URL(String(urls[0]));
  assert.equal(await lockOnce(`redis://localhost:${port}`), "locked");
  const ignore = () => undefined;
  const proxy = createServer((socket) => socket.on("error", ignore).pipe(connect(Number(port), "127.0.0.1").on("error", ignore)).pipe(socket));
  t.after(() => void proxy.close());
  await once(proxy.listen(file("socket")), "listening");
  assert.equal(await lockOnce(`unix://${file("socket")}`), "locked");
});
