// Programs that are busy, paused or asleep.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { describe, test } from "node:test";

import { newName, PACKAGE, run, temporary, withServers } from "./support.mjs";

const file = temporary();
execFileSync("cc", ["-shared", "-fPIC", `${PACKAGE}/tests/wall-clock.c`, "-o", file("wall-clock.so")]);

/**
 * Runs the body of an async function as a program, in which `block(ms)` keeps the event loop from running.
 * @param {string} program
 */
async function outputOf(program, env = {}) {
  const block = "const block = (ms) => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms)";
  const { out, error } = await run(`${block}; (async () => { ${program} })()`, { name: newName(), env });
  return out + error;
}

/**
 * Runs a program that has a `lease`, after a step of its own wall clock.
 * @param {number} seconds
 * @param {number} ttl
 * @param {string} program
 */
function afterStep(seconds, ttl, program) {
  const step = `require("node:fs").symlinkSync("${seconds}", process.env.WALL_CLOCK_AHEAD)`;
  const env = { LD_PRELOAD: file("wall-clock.so"), WALL_CLOCK_AHEAD: file(newName()) };
  return outputOf(`const lease = await client.lock(name, ${ttl}); ${step}; ${program}`, env);
}

describe("time", { concurrency: true }, () => {
  test("time_that_only_the_wall_clock_has_seen_counts_against_a_lease", async () => {
    assert.equal(await afterStep(3600, 60_000, "console.log(lease.held)"), "false\n");
  });

  test("a_wall_clock_that_is_set_back_lengthens_no_lease", async () => {
    assert.equal(await afterStep(-3600, 1000, "setTimeout(() => console.log(lease.held), 1000)"), "false\n");
  });

  test("a_leader_goes_on_if_the_nodes_confirm_its_lock_after_a_step_of_the_clock", async () => {
    const env = { LD_PRELOAD: file("wall-clock.so"), WALL_CLOCK_AHEAD: file(newName()) };
    const program = `
      await client.lead(name, 15_000, async ({ signal }) => {
        require("node:fs").symlinkSync("3600", process.env.WALL_CLOCK_AHEAD);
        await require("node:timers/promises").setTimeout(11_000);
        console.log(signal.aborted);
        process.exit();
      });`;
    assert.equal(await outputOf(program, env), "false\n");
  });

  test(
    "a_reply_that_arrives_during_a_pause_is_no_timeout",
    withServers(1, async ([url], [server]) => {
      const untilPaused = "until grep -q '^State:.T' /proc/$PPID/status; do kill -0 $PPID || exit; sleep 0.02; done";
      const resume = `${untilPaused}; kill -CONT ${server}; redis-cli -u ${url} ping; sleep 2.2; kill -CONT $PPID`;
      const output = await outputOf(`
        const paused = new Client("${url}", { nodeTimeout: 2200, connectTimeout: 5000 });
        await paused.using("first", () => undefined);
        for (let i = 0; i < 2; i++) {
          require("node:child_process").exec(${JSON.stringify(resume)});
          process.kill(${server}, "SIGSTOP");
          setTimeout(() => process.kill(process.pid, "SIGSTOP"), 100);
          await paused.lock("paused-" + i, { ttl: 60_000, wait: 0 });
        }
        console.log(paused.stats().nodes[0].timeouts);`);
      assert.equal(output, "0\n");
    }),
  );

  test("a_program_that_was_busy_while_it_waited_gets_no_lock_that_has_ended", async () => {
    const output = await outputOf(`
      (await client.lock(name, 2_500)).detach();
      setTimeout(block, 100, 5_500);
      console.log(await client.using(name, { ttl: 2_500, autoExtend: false }, (_, lease) => lease.held));`);
    assert.equal(output, "true\n");
  });

  test("a_lock_is_kept_while_its_function_computes", async () => {
    assert.equal(await outputOf("await client.using(name, 4_000, (_, lease) => (block(4_000), console.log(lease.held)))"), "true\n");
  });

  test("a_computation_that_checks_its_lock_all_the_time_keeps_it", async () => {
    const output = await outputOf(`
      await client.using(name, 4_000, (_, lease) => {
        // Until the lease is extended or has ended.
        for (let least = Infinity, left; (left = lease.remaining) > 0 && left < least + 200; ) least = Math.min(least, left);
        console.log(lease.held);
      });`);
    assert.equal(output, "true\n");
  });
});
