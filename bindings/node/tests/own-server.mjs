// Runs tests/conformance/own-server.
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { createInterface } from "node:readline";

import { ROOT } from "./support.mjs";

/** Starts a server that a scenario may stop. */
export async function newServer() {
  const script = spawn(`${ROOT}/tests/conformance/own-server`, { stdio: ["pipe", "pipe", "inherit"] });
  const lines = createInterface(script.stdout)[Symbol.asyncIterator]();
  return {
    url: String((await lines.next()).value),
    order: async (/** @type {string} */ line) => {
      script.stdin.write(`${line}\n`);
      assert.equal((await lines.next()).value, "ok");
    },
    end: () => script.stdin.end(),
  };
}
