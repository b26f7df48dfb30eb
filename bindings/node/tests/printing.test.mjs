// Nothing that the package or its layers print contains a password.
import assert from "node:assert/strict";
import { test } from "node:test";
import { format, inspect } from "node:util";

import { Redis } from "ioredis";
import { createClient } from "redis";

import { Client } from "libredlock";
import Redlock, { ExecutionError } from "libredlock/compat/redlock";
import Redlock4 from "libredlock/compat/redlock4";

import { newName, patient, run, urls, withServers } from "./support.mjs";

const password = "open-sesame";

const deep = { depth: Infinity, showHidden: true };

/**
 * Prints values as a log does, and without `customInspect`, as `console.dir` and the report of an uncaught error do.
 * @param {unknown[]} values
 */
function assertConcealed(...values) {
  for (const value of values) {
    assert.doesNotMatch([format("%s %o", value, value), inspect(value, deep), inspect(value, { ...deep, customInspect: false })].join(), /sesame/);
  }
}

/** @param {Promise<unknown>} call */
function failureOf(call) {
  return call.then(
    () => assert.fail("the call has succeeded"),
    (/** @type {unknown} */ error) => error,
  );
}

/**
 * Runs a test with the URL of a server that asks for the password.
 * @param {(url: string) => Promise<void>} body
 */
function withPassword(body) {
  return withServers(1, async ([url = ""]) => {
    const admin = new Redis(url);
    await admin.config("SET", "requirepass", password);
    admin.disconnect();
    await body(url);
  });
}

test(
  "a_printed_client_or_lease_shows_no_password",
  withPassword(async (url) => {
    const clients = [
      new Client(url.replace("//", `//:${password}@`), patient),
      new Client(url, { ...patient, password }),
      new Client(url, { ...patient, credentialsProvider: () => ({ password }) }),
      new Client(new Redis(url, { password, lazyConnect: true }), patient),
      new Client(createClient({ url, password }), patient),
    ];
    for (const client of clients) {
      const name = newName();
      await client.using(name, async (signal, lease) => {
        assertConcealed(client, client.stats(), signal, lease, await client.inspect(name), await failureOf(client.lock(name, { wait: 0 })));
      });
      await client.lead(name, (term) => assertConcealed(term));
      await client.close();
    }
  }),
);

test("a_printed_configuration_error_shows_no_password", async () => {
  const [url = ""] = urls;
  /** @type {[string, import("libredlock").ClientOptions][]} */
  const mistakes = [
    [url.replace("//", `//nobody:${password}@`), {}],
    [`${url}?sentinel_password=${password}&db=broken`, {}],
    [url.replace("redis", "rediss"), { tlsCert: password, tlsKey: password }],
  ];
  for (const [server, options] of mistakes) {
    const connect = async () => {
      const client = new Client(server, { ...patient, ...options });
      await client.ready({ timeout: 20_000 }).finally(() => client.close());
    };
    assertConcealed(await failureOf(connect()));
  }
});

test("no_part_of_a_password_is_taken_for_the_host", () => {
  const { host } = new URL(urls[0] ?? "");
  for (const delimiter of "#?") {
    const existing = createClient({ url: `redis://:p@${host}${delimiter}${password}@${host}` });
    assert.throws(() => new Client(existing), /its password must be percent-encoded$/);
  }
});

test(
  "the_printed_objects_of_the_layers_show_no_password",
  withPassword(async (url) => {
    for (const serverOf of [() => url.replace("//", `//:${password}@`), () => new Redis(url, { password })]) {
      const [server, name] = [serverOf(), newName()];
      const [redlock, redlock4] = [new Redlock([server], { retryCount: 0 }), new Redlock4([serverOf()], { retryCount: 0 })];
      try {
        const [lock, lock4] = [await redlock.acquire([name], 30_000), await redlock4.lock(newName(), 30_000)];
        const refusal = await failureOf(redlock.acquire([name], 30_000));
        assert.ok(refusal instanceof ExecutionError);
        const [granted, refused] = [await lock.attempts[0], await refusal.attempts[0]];
        assertConcealed(redlock, lock, refusal, granted, refused, redlock4, lock4, await failureOf(redlock4.lock(name, 30_000)));
        assertConcealed(await lock.release());

        assert.equal(inspect([redlock.clients, granted?.votesFor]), "[ Set(1) { 'client 0' }, Set(1) { 'client 0' } ]");
        assert.match(inspect(refused?.votesAgainst), /^Map\(1\) {\s+'client 0' => ResourceLockedError/);
        assert.deepEqual([redlock.clients, granted?.votesFor, [...(refused?.votesAgainst.keys() ?? [])]], [new Set([server]), new Set([server]), [server]]);
        assert.equal(JSON.stringify(granted), '{"membershipSize":1,"quorumSize":1,"votesFor":{},"votesAgainst":{}}');
      } finally {
        await Promise.all([redlock.quit(), redlock4.quit()]);
      }
    }
  }),
);

test(
  "a_printed_error_of_redlock_5_shows_the_reason_of_each_server",
  withPassword(async (url) => {
    const [server, name] = [url.replace("//", `//:${password}@`), newName()];
    const redlock = new Redlock([server], { retryCount: 0 });
    try {
      await redlock.acquire([name], 600_000, { retryCount: 100 });
      const refusal = await failureOf(redlock.acquire([name], 30_000));
      assert.ok(refusal instanceof ExecutionError);
      const votes = await refusal.attempts[0];
      assert.ok(votes);
      const reason = `'client 0' => ${String(votes.votesAgainst.get(server))}`;
      for (const text of [inspect(votes), inspect(await Promise.all(refusal.attempts)), inspect(refusal, deep)]) {
        assert.ok(text.includes(reason), text);
      }

      Object.assign(votes, { votesAgainst: new Map([[server, new Error("replaced")]]) });
      assert.match(inspect(votes), /'client 0' => Error: replaced/);
      assertConcealed(refusal, votes);

      const program = `
        import Redlock from "libredlock/compat/redlock";
        await new Redlock([process.env.REDIS_URL], { retryCount: 0 }).acquire(["${name}"], 30_000);`;
      const { error: uncaught } = await run(program, { module: true, env: { REDIS_URL: server } });
      assert.match(uncaught, /ExecutionError.*\[cause\].*outcome: '\w+'/s);
      assert.doesNotMatch(uncaught, /sesame/);
    } finally {
      await redlock.quit();
    }
  }),
);
