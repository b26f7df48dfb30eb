// How a job ends: what its last release reveals, what a close waits for, and what it logs.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { test } from "node:test";

import { connected, newName, urls } from "./support.mjs";

/**
 * Sends a command without a turn of the event loop.
 * @param {string | undefined} url
 * @param {string[]} words
 */
function ask(url, ...words) {
  return execFileSync("redis-cli", ["-u", String(url), ...words], { encoding: "utf8" }).trim();
}

test("a_leader_fails_if_only_its_release_reveals_the_loss", async () => {
  const [client, name] = [await connected({}, urls.slice(0, 1)), newName()];
  const leading = client.lead(name, () => ask(urls[0], "SET", name, "another leader", "PX", "2000"));
  await assert.rejects(leading, { code: "LOST" });
  await client.close();
});
