"""The real provider of redis-entraid, with made-up tokens. Azure's SDK may contact a metadata address, so each program runs with
its server in a private network namespace."""

import subprocess
from collections.abc import Callable

import pytest
from conftest import ROOT, environment

pytestmark = pytest.mark.thorough

ISOLATED = ["unshare", "--map-root-user", "--net", "sh", "-c", 'ip link set lo up && exec "$@"', "sh"]
BEFORE = """
import asyncio, os, time
import redis, redis.asyncio
from redis.auth.token import SimpleToken
from redis.auth.token_manager import RetryPolicy, TokenManagerConfig
from redis_entraid.cred_provider import EntraIdCredentialsProvider
from libredlock import AsyncClient, Client
from libredlock.compat.redis_py import AsyncLock

url = os.environ["REDLOCK_NODES"]
admin = redis.Redis.from_url(url)
for user in "first", "second":
    admin.execute_command("ACL", "SETUSER", user, "on", ">token", "~*", "&*", "+@all")

class Identity:
    user = "first"

    def request_token(self, force_refresh=False):
        now_ms = time.time() * 1000
        return SimpleToken("token", now_ms + 1000, now_ms, {"oid": self.user})

identity = Identity()
provider = EntraIdCredentialsProvider(identity, TokenManagerConfig(0.5, 0, 100, RetryPolicy(3, 3)))
# A client from from_url() would not listen for new tokens.
settings = {"host": "127.0.0.1", "port": int(url.rpartition(":")[2]), "credential_provider": provider}

def replace_token():
    identity.user = "second"
    admin.acl_setuser("first", enabled=False)
"""


# The locks must follow the provider of an older redis-py too.
@pytest.fixture(params=["redis==8.1.0", "redis"])
def run(request: pytest.FixtureRequest) -> Callable[[str], str]:
    if subprocess.run([*ISOLATED, "true"], capture_output=True).returncode != 0:
        pytest.skip("this user cannot create a network namespace")
    python = environment(f"entraid-{request.param}", "redis-entraid", request.param)

    def run(program: str) -> str:
        command = [*ISOLATED, str(ROOT / "tools/servers"), "run", "1", "--", python, "-c", BEFORE + program]
        done = subprocess.run(command, capture_output=True, text=True, timeout=60)
        assert done.returncode == 0, done.stderr
        return done.stderr

    return run


@pytest.mark.parametrize("locks", ["AsyncClient(cache)", "AsyncClient(url, credential_provider=provider)"])
def test_an_asyncio_client_and_its_locks_both_get_new_tokens(run: Callable[[str], str], locks: str) -> None:
    program = f"""
cache = redis.asyncio.Redis(**settings, decode_responses=True)
locks = {locks}

async def main():
    async with locks.lock("job", wait=0) as lock, AsyncLock(cache, "other", blocking=False):
        assert await cache.acl_whoami() == "first"
        replace_token()
        while await cache.acl_whoami() != "second":
            await asyncio.sleep(0.05)
        admin.client_kill_filter(user="first")
        async with locks.lock("later"):
            await lock.extend()

asyncio.run(main())
"""
    assert "never awaited" not in run(program)


@pytest.mark.parametrize("kind", ["Client", "AsyncClient"])
def test_the_provider_of_a_client_for_threads_does_not_block_a_loop(run: Callable[[str], str], kind: str) -> None:
    program = f"""
cache = redis.Redis(**settings, decode_responses=True)

async def main():
    locks = {kind}(cache)
    assert {"await " * (kind == "AsyncClient")}locks.lock("job", ttl=1).acquire(timeout=0)

asyncio.run(main())
assert cache.acl_whoami() == "first"
replace_token()
while cache.acl_whoami() != "second":
    time.sleep(0.05)
"""
    assert run(program) == ""


def test_a_client_for_threads_warns_of_a_provider_that_belongs_to_a_loop(run: Callable[[str], str]) -> None:
    program = 'assert Client(redis.asyncio.Redis(**settings)).lock("job", ttl=1).acquire()'
    assert "Use AsyncClient" in run(program)
