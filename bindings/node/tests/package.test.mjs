import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { readdirSync, readFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { test } from "node:test";

import { Client, LockError } from "libredlock";

import { outcomeOf } from "../lib/errors.js";
import { nativeOptions } from "../lib/options.js";
import { PACKAGE, ROOT, run, urls } from "./support.mjs";

/** @param {string} file */
const read = (file) => readFileSync(file, "utf8");
/** @type {{ version: string, constants: { name: string, value: number }[] }} */
const header = JSON.parse(read(`${ROOT}/include/redlock.json`));

test("the_programs_of_the_page_and_the_examples_run_as_printed", async () => {
  const pages = read(`${PACKAGE}/README.md`) + read(`${ROOT}/docs/nodejs.md`);
  const blocks = [...pages.matchAll(/```js\n(.*?)```/gs)].map(([, program]) => String(program));
  const examples = readdirSync(`${PACKAGE}/examples`).sort();
  const programs = [...blocks, ...examples.map((file) => read(`${PACKAGE}/examples/${file}`))];
  const outputs = [
    "no other process is here\n",
    "no other process is here\n",
    "cleaned up\n",
    "report sent\n",
    "batch 1 has a fencing token: true\nbatch 2 has a fencing token: true\n",
    "logged in with a token\n",
    "held: true\n",
    "orders/42: waited 0 ms\norder 42 shipped\norders/42: held 0 ms\n",
    "LOST\nundefined\n",
  ];
  assert.equal(programs.length, outputs.length);
  for (const [i, program] of programs.entries()) {
    const result = await run(program, { module: true });
    // The times depend on the machine.
    assert.deepEqual({ ...result, out: result.out.replace(/\d+ ms/g, "0 ms") }, { out: outputs[i], error: "", code: 0 });
  }
});

test("bundlers_find_the_types", () => {
  const options = "--ignoreConfig --noEmit --skipLibCheck --strict --target es2022 --module esnext --moduleResolution bundler --types node tests/typed.ts";
  execFileSync("node_modules/.bin/tsc", options.split(" "), { cwd: PACKAGE, stdio: "inherit" });
});

test("every_status_and_outcome_of_the_header_has_its_name", () => {
  for (const { name, value } of header.constants) {
    const [code, outcome] = [/^REDLOCK_E_(.*)/.exec(name)?.[1], /^REDLOCK_NODE_(.*)/.exec(name)?.[1]];
    // These are an abort, and what cannot happen in Node.js.
    if (code !== undefined && !["CANCELLED", "INTERRUPTED", "FORKED"].includes(code)) {
      assert.equal(/** @type {any} */ (LockError).from({ status: value, message: "", nodes: [] }).code, code === "MISSED" ? "RUN_MISSED" : code);
    } else if (outcome !== undefined && value >= 0) {
      assert.equal(outcomeOf(value), outcome);
    }
  }
  assert.equal(JSON.parse(read(`${PACKAGE}/package.json`)).version, header.version);
});

test("every_option_of_the_library_is_an_option_of_a_client", () => {
  const setters = [...read(`${ROOT}/include/redlock.h`).matchAll(/redlock_options_set_(\w+)\(redlock/g)].map(([, name]) => String(name));
  // These matter only for calls that block, or are always the same.
  const without = ["spin_us", "interruptible", "key_prefix_bytes", "extend_while_busy", "provide_credentials"];
  const options = new Set(setters.filter((name) => !without.includes(name)));
  assert.ok(options.size > 20);
  const pem = "-----BEGIN CERTIFICATE-----";
  const texts = { username: "u", password: "p", keyPrefix: "locks:", clientName: "tests", label: "web-3" };
  const files = { passwordFile: "p", tlsCaFile: "a", tlsCertFile: "c", tlsKeyFile: "k", tlsCa: pem, tlsCert: pem, tlsKey: pem };
  // Values that differ from the defaults.
  const others = {
    ...{ tlsInsecure: true, nodeTimeout: 150, connectTimeout: 400, stallTimeout: 1000, maxTtl: 60_000, restartGuard: /** @type {const} */ ("strict"), minReplicas: 1 },
    ...{ retryCount: 5, retryDelay: 100, retryJitter: 50, wake: false, queue: false, driftPpm: 1000, protocol: /** @type {const} */ (3), avoidLua: false },
  };
  assert.deepEqual(new Set(nativeOptions({ ...texts, ...files, ...others }).filter((_, index) => index % 2 === 0)), options);
  // Without TLS, a password beside this option would be refused.
  return new Client(String(urls[0]), { ...texts, ...others, tlsInsecure: false }).close();
});

test("no_source_files_import_each_other_in_a_cycle", () => {
  const checked = new Set();
  /** @param {string} file @param {string[]} path the files that lead to it */
  const visit = (file, path) => {
    assert.ok(!path.includes(file), [...path, file].join(" -> "));
    if (!checked.has(file)) {
      for (const [, name] of read(`${PACKAGE}/src/${file}`).matchAll(/ from "(\.[^"]*)"/g)) {
        visit(`${join(dirname(file), String(name))}.ts`, [...path, file]);
      }
      checked.add(file);
    }
  };
  const files = readdirSync(`${PACKAGE}/src`, { recursive: true, encoding: "utf8" }).filter((name) => name.endsWith(".ts"));
  files.forEach((file) => visit(file, []));
  assert.ok(checked.has("handle.ts"));
});
