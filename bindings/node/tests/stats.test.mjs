// The statistics in the test mode.
import assert from "node:assert/strict";
import { beforeEach, test } from "node:test";

import { Client, testing } from "libredlock";

import { newName, urls } from "./support.mjs";

beforeEach(() => {
  delete process.env["REDLOCK_SERVERS"];
  delete process.env["REDIS_URL"];
  testing.mode = "bypass";
});

test("a_client_without_a_server_has_no_nodes_and_counts_nothing", async () => {
  const client = new Client();
  const zero = { attempts: 0, acquired: 0, contended: 0, noQuorum: 0, released: 0, extended: 0, lost: 0, nodes: [] };
  assert.deepEqual(await client.using(newName(), () => client.stats()), zero);
  testing.mode = undefined;
  assert.throws(() => client.stats(), { code: "CONFIG" });
  testing.mode = "fail";
  await client.close();
  assert.throws(() => client.stats(), { code: "CLOSED" });
});

test("a_client_with_a_url_lists_its_nodes_in_the_test_mode", async () => {
  process.env["REDIS_URL"] = urls[0];
  for (const client of [new Client(urls[0]), new Client()]) {
    assert.deepEqual(client.stats().nodes.map(({ url }) => url), [urls[0]]);
    await client.close();
  }
});
