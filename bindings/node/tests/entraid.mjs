// The real provider of Microsoft Entra ID, with made-up tokens. Cloud SDKs may contact metadata addresses, so `THOROUGH=1 tests/run`
// starts this file in a network namespace that has only a loopback interface.
import assert from "node:assert/strict";
import { networkInterfaces } from "node:os";
import { test } from "node:test";

import { Redis } from "ioredis";
import { Client } from "libredlock";

import { loadFurther, newName, patient, until, urls } from "./support.mjs";

assert.deepEqual(Object.keys(networkInterfaces()), ["lo"]);
assert.ok(loadFurther);
const { EntraIdCredentialsProviderFactory } = loadFurther("@redis/entraid");
const { createClient } = loadFurther("@redis/client");

/** Issues tokens that the server accepts for the user `app`. */
class IdentityService {
  admin = new Redis(String(urls[0]));
  isDown = false;
  isBusy = false;
  issued = 0;

  async getToken() {
    assert.ok(!this.isDown, "the identity service is down");
    const expiresOnTimestamp = Date.now() + 2_000;
    const claims = { oid: "app", exp: Math.ceil(expiresOnTimestamp / 1000), jti: ++this.issued };
    const token = [{ alg: "none" }, claims, {}].map((part) => Buffer.from(JSON.stringify(part)).toString("base64url")).join(".");
    this.isBusy = true;
    await this.admin.call("ACL", "SETUSER", "app", "on", `>${token}`, "~*", "&*", "+@all");
    this.isBusy = false;
    return { token, expiresOnTimestamp };
  }

  async revokeAll() {
    await this.admin.call("ACL", "SETUSER", "app", "resetpass");
    await this.admin.call("CLIENT", "KILL", "USER", "app");
  }
}

/** @param {import("node:test").TestContext} t */
function setUp(t) {
  const credential = new IdentityService();
  const settings = { credential, scopes: "redis", tokenManagerConfig: { expirationRefreshRatio: 0.5 }, onReAuthenticationError: () => undefined };
  const provider = EntraIdCredentialsProviderFactory.createForDefaultAzureCredential(settings);
  const theirs = createClient({ url: urls[0], credentialsProvider: provider }).on("error", () => undefined);
  const client = new Client(theirs, patient);
  t.after(async () => {
    await client.close();
    // The provider throws if its last subscriber leaves during a renewal.
    await until(() => !credential.isBusy);
    if (theirs.isOpen) {
      theirs.destroy();
    }
    credential.admin.disconnect();
  });
  return { service: credential, provider, theirs, lock: () => client.using(newName(), { wait: 20_000 }, () => "locked"), client };
}

test("the_login_of_the_application_is_renewed_before_and_after_the_lock_client_closes", async (t) => {
  const { service, provider, theirs, lock, client } = setUp(t);
  await theirs.connect();
  assert.equal(await lock(), "locked");
  await until(() => service.issued >= 3);
  assert.equal(await lock(), "locked");
  await client.close();
  const { issued } = service;
  await until(() => service.issued >= issued + 2);
  assert.deepEqual([provider.getSubscriptionsCount(), await theirs.aclWhoAmI()], [1, "app"]);
});

test("locks_work_again_after_the_provider_has_given_up", async (t) => {
  const { service, provider, theirs, lock } = setUp(t);
  await theirs.connect();
  assert.equal(await lock(), "locked");
  service.isDown = true;
  await until(() => !provider.getTokenManager().isRunning());
  service.isDown = false;
  for (let round = 0; round < 2; round++) {
    await service.revokeAll();
    assert.equal(await lock(), "locked");
  }
});

test("a_provider_that_only_the_lock_client_uses_keeps_no_timer_running", async (t) => {
  const { service, provider, lock } = setUp(t);
  assert.equal(await lock(), "locked");
  await until(() => service.issued >= 2 && !provider.getTokenManager().isRunning());
  assert.equal(await lock(), "locked");
});
