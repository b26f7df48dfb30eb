// How the layers for `redlock` connect.
import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:net";
import { test } from "node:test";

import Redlock from "libredlock/compat/redlock";

test("a_tls_handshake_outlives_the_connect_timeout_of_the_layer", async (context) => {
  const silent = createServer((socket) => socket.on("error", () => undefined).resume()).listen(0, "127.0.0.1");
  context.after(() => silent.close());
  await once(silent, "listening");
  const { port } = /** @type {import("node:net").AddressInfo} */ (silent.address());
  const accepted = once(silent, "connection");
  const redlock = new Redlock([`rediss://127.0.0.1:${port}?ssl_cert_reqs=none`], { retryCount: 0 });
  context.after(() => redlock.quit());
  const begun = performance.now();
  const lasted = accepted.then(([first]) => new Promise((resolve) => first.on("close", () => resolve(performance.now() - begun))));
  await assert.rejects(redlock.acquire(["job"], 30_000), { name: "ExecutionError" });
  await redlock.quit();
  // The timeout is five seconds, and the attempt then probes the port for more than another one.
  assert.ok((await lasted) > 6_000);
});
