// Programs that are busy, paused or asleep.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { newName, PACKAGE, run, temporary, withClient, withServers } from "./support.mjs";

const file = temporary();
execFileSync("cc", ["-shared", "-fPIC", `${PACKAGE}/tests/wall-clock.c`, "-o", file("wall-clock.so")]);

/**
 * Runs a program that has a `lease`, after a step of its own wall clock.
 * @param {number} seconds
 * @param {number} ttl
 * @param {string} program
 */
async function afterStep(seconds, ttl, program) {
  const name = newName();
  const { out, error } = await run(
    `client.lock(name, ${ttl}).then((lease) => { require("node:fs").symlinkSync("${seconds}", process.env.WALL_CLOCK_AHEAD); ${program} })`,
    { name, env: { LD_PRELOAD: file("wall-clock.so"), WALL_CLOCK_AHEAD: file(name) } },
  );
  return out + error;
}

test("time_that_only_the_wall_clock_has_seen_counts_against_a_lease", async () => {
  assert.equal(await afterStep(3600, 60_000, "console.log(lease.held)"), "false\n");
});

test("a_wall_clock_that_is_set_back_lengthens_no_lease", async () => {
  assert.equal(await afterStep(-3600, 1000, "setTimeout(() => console.log(lease.held), 1000)"), "false\n");
});

test(
  "a_reply_that_arrives_during_a_pause_is_no_timeout",
  withServers(1, async ([url], [server]) => {
    const { out, error } = await run(`
      const paused = new Client("${url}", { nodeTimeout: 1000, connectTimeout: 5000 });
      (async () => {
        await paused.using("first", () => undefined);
        for (let i = 0; i < 2; i++) {
          process.kill(${server}, "SIGSTOP");
          const pause = "sleep 0.1; kill -STOP $PPID; sleep 0.1; kill -CONT ${server}; sleep 1.2; kill -CONT $PPID";
          require("node:child_process").exec(pause);
          await paused.lock("paused-" + i, { ttl: 60_000, wait: 0 });
        }
        console.log(paused.stats().nodes[0].timeouts);
      })();`);
    assert.equal(out + error, "0\n");
  }),
);

test(
  "a_program_that_was_busy_while_it_waited_gets_no_lock_that_has_ended",
  withClient(async (client, name) => {
    (await client.lock(name, 500)).detach();
    const working = client.using(name, { ttl: 1_000, autoExtend: false }, (_, lease) => lease.held);
    await sleep(100);
    execFileSync("sleep", ["2"]);
    assert.equal(await working, true);
  }),
);

test(
  "a_computation_that_checks_its_lock_all_the_time_keeps_it",
  withClient(async (client, name) => {
    await client.using(name, 1_500, (_, lease) => {
      for (const until = performance.now() + 2_000; performance.now() < until; ) {
        assert.ok(lease.held);
      }
    });
  }),
);
