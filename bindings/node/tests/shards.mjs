// The cluster that the scenarios share. tests/conformance/README.md describes it.
import assert from "node:assert/strict";
import { connect } from "node:net";
import { text } from "node:stream/consumers";

/** @param {string} command */
async function ask(command) {
  const { port, hostname } = new URL(String(process.env["REDLOCK_TEST_CLUSTER"]));
  const reply = await text(connect(Number(port), hostname).end(`${command}\r\n`));
  assert.match(reply, /^[+:]/);
  return reply.slice(1).trim();
}

/** Gives an empty text if the server cannot form such a cluster. @param {string} kind */
export const clusterUrl = (kind) => ask(`URL ${kind}`);

/** Stands in for a connection to the master of each key. */
export const masters = {
  exists: (/** @type {string} */ name) => ask(`EXISTS ${name}`).then(Number),
  pttl: (/** @type {string} */ name) => ask(`PTTL ${name}`).then(Number),
  del: (/** @type {string} */ name) => ask(`DEL ${name}`).then(Number),
  disconnect: () => undefined,
};
