// Slow connections to the first server. tests/conformance/README.md describes them.
import assert from "node:assert/strict";
import { connect } from "node:net";
import { text } from "node:stream/consumers";

/** @param {string} command */
async function ask(command) {
  const { port, hostname } = new URL(String(process.env["REDLOCK_TEST_NETWORK"]));
  const reply = await text(connect(Number(port), hostname).end(`${command}\r\n`));
  assert.match(reply, /^:\d+/);
  return Number(reply.slice(1));
}

/** @typedef {{ url: string, pause: (ms: number) => Promise<unknown> }} SlowProxy */

/** @returns {Promise<SlowProxy>} */
export async function newProxy(roundTrip = 0) {
  const port = await ask(`PROXY ${roundTrip}`);
  return { url: `redis://127.0.0.1:${port}`, pause: (ms) => ask(`PAUSE ${port} ${ms}`) };
}
