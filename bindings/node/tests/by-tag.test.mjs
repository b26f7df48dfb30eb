// The collection of a client's calls and locks.
import assert from "node:assert/strict";
import { test } from "node:test";

import { ByTag } from "../lib/by-tag.js";

test("a_crowd_of_waiters_does_not_slow_down_the_calls_beside_it", () => {
  const CROWD = 20_000;
  const calls = new ByTag();
  let lastTag = 0;
  const before = process.cpuUsage();

  while (lastTag < CROWD) {
    calls.add({ tag: ++lastTag });
  }
  // Each waiter gets the lock in turn, and releases it with another call.
  for (let waiter = 1; waiter <= CROWD; waiter++) {
    calls.remove(waiter);
    calls.add({ tag: ++lastTag });
    calls.remove(lastTag);
  }

  // This takes some milliseconds, and several seconds if each call copies the crowd.
  assert.ok(process.cpuUsage(before).user < 1_000_000);
  assert.deepEqual([calls.size, ...calls], [0]);
});

test("tags_may_outgrow_32_bits", () => {
  const calls = new ByTag();
  const tags = [1, 2 ** 31 - 1, 2 ** 31, 2 ** 32 - 1, 2 ** 32];
  tags.forEach((tag) => calls.add({ tag }));
  assert.deepEqual(calls.removeAll().map(({ tag }) => tag), tags);
});
