"""Passwords that expire, on a real server whose ACL changes."""

import asyncio
import os
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from typing import Any

import anyio
import pytest
import redis
import redis.asyncio
from conftest import NOWHERE, ask, until

from libredlock import AsyncClient, Client, ConfigError, Credentials, NoQuorumError


class Account:
    """An ACL user of its own on a shared server."""

    def __init__(self, url: str, user: str) -> None:
        self.url, self.user, self.version, self.asked = url, user, 0, 0
        self.rotate()

    def rotate(self) -> None:
        """Replaces the password, and closes the connections that used the old one."""
        self.version += 1
        ask(self.url, "acl", "setuser", self.user, "on", "resetpass", f">secret-{self.version}", "~*", "&*", "+@all")
        ask(self.url, "client", "kill", "user", self.user)

    def login(self) -> tuple[str, str]:
        self.asked += 1
        return self.user, f"secret-{self.version}"

    def is_connected(self) -> bool:
        return f"user={self.user} " in ask(self.url, "client", "list")


@pytest.fixture
def account(urls: list[str], name: str) -> Iterator[Account]:
    yield Account(urls[0], name)
    ask(urls[0], "acl", "deluser", name)


class SyncProvider(redis.CredentialProvider):
    def __init__(self, account: Account) -> None:
        self.account = account

    def get_credentials(self) -> tuple[str, str]:
        return self.account.login()


class AsyncProvider(redis.CredentialProvider):
    def __init__(self, account: Account) -> None:
        self.account, self.threads = account, set()

    async def get_credentials_async(self) -> tuple[str, str]:
        self.threads.add(threading.current_thread())
        await anyio.sleep(0)
        return self.account.login()


@pytest.mark.parametrize("kind", ["function", "redis-py", "coroutine"])
def test_a_lock_is_held_through_three_rotations(account: Account, name: str, kind: str) -> None:
    if kind == "redis-py":
        client = Client(redis.Redis.from_url(account.url, credential_provider=SyncProvider(account)), node_timeout=2)
    else:
        provider = account.login if kind == "function" else AsyncProvider(account).get_credentials_async
        client = Client(account.url, credential_provider=provider, node_timeout=2)
    with client, client.lock(name) as lock:
        for _ in range(3):
            account.rotate()
            until(account.is_connected)
            client.wait_ready(60)
            lock.extend()
    assert account.asked >= 4 and ask(account.url, "exists", name) == "0"


@pytest.mark.parametrize("backend", ["asyncio", "trio"])
def test_an_asynchronous_provider_runs_in_the_loop_of_the_application(account: Account, name: str, backend: str) -> None:
    provider = AsyncProvider(account)
    client = AsyncClient(redis.asyncio.Redis.from_url(account.url, credential_provider=provider), node_timeout=2)

    async def work() -> None:
        with anyio.fail_after(120):
            async with client, client.lock(name) as lock:
                for _ in range(3):
                    account.rotate()
                    while not account.is_connected():
                        await anyio.sleep(0.01)
                    await client.wait_ready(60)
                    await lock.extend()

    anyio.run(work, backend=backend)
    assert account.asked >= 4 and provider.threads == {threading.current_thread()}


@pytest.mark.parametrize("form", ["timedelta", "datetime", "unix time"])
def test_the_provider_is_asked_again_before_the_expiry(account: Account, form: str) -> None:
    def provider() -> Credentials:
        soon = {"timedelta": timedelta(seconds=1), "datetime": datetime.now(UTC) + timedelta(seconds=1)}
        return Credentials(*account.login(), soon.get(form, time.time() + 1))

    with Client(account.url, credential_provider=provider):
        until(lambda: account.asked >= 2)


def test_a_provider_that_hangs_does_not_stop_extensions(account: Account, name: str) -> None:
    may_answer = threading.Event()

    def provider() -> Credentials:
        login = account.login()
        if account.asked > 1:
            may_answer.wait(120)
        return Credentials(*login, timedelta(seconds=0.1))

    with Client(account.url, credential_provider=provider, node_timeout=2) as client:
        with client.lock(name, ttl=3, auto_extend=True):
            until(lambda: account.asked == 2)
            extended = client.stats()["extended"]
            until(lambda: client.stats()["extended"] > extended)
    may_answer.set()


@pytest.mark.parametrize("answer", [OSError("no token service"), "secret", ("app", "secret", 900), ("app", None)], ids=repr)
def test_the_error_of_a_provider_is_logged_and_is_the_cause(account: Account, name: str, caplog: Any, answer: Any) -> None:
    answers = [answer]

    def provider() -> Any:
        if isinstance(answers[0], Exception):
            raise answers[0]
        return answers[0]

    with Client(account.url, credential_provider=provider, node_timeout=2) as client:
        with pytest.raises((NoQuorumError, ConfigError), match="the credential provider failed") as failed:
            client.lock(name, wait=0).take()
        assert isinstance(failed.value.__cause__, (OSError, TypeError))
        assert "secret" not in str(failed.value)
        until(lambda: "the credential provider failed" in caplog.text)
        answers[0] = account.login()
        with client.lock(name, wait=60):
            assert account.is_connected() and client._calls.handle.providers.failure is None


def test_only_the_node_of_a_client_gets_its_credentials(account: Account, urls: list[str], name: str) -> None:
    theirs = redis.Redis.from_url(account.url, credential_provider=SyncProvider(account))
    with Client([urls[1], theirs], node_timeout=2) as client, client.lock(name, wait=60):
        assert account.is_connected() and account.asked == 1


def test_credentials_can_be_set_by_hand_and_a_forked_child_has_them(account: Account, name: str) -> None:
    with Client(account.url, username=account.user, password="secret-1", node_timeout=2) as client:
        client.wait_ready(60)
        account.rotate()
        client.set_credentials(password="secret-2")
        pid = os.fork()
        if pid == 0:
            try:
                os._exit(0 if client.lock(f"{name}-child", ttl=1).acquire(timeout=60) else 1)
            finally:
                os._exit(2)
        assert os.waitpid(pid, 0)[1] == 0
        assert client.lock(name, ttl=1).acquire(timeout=60)


def test_the_thread_of_a_provider_ends_with_its_client(account: Account) -> None:
    before = set(threading.enumerate())
    client = AsyncClient(account.url, credential_provider=account.login)
    [thread] = [one for one in set(threading.enumerate()) - before if one.name == "redlock-credentials"]
    asyncio.run(client.close())
    thread.join(120)
    assert not thread.is_alive()


def test_a_provider_lets_other_greenlets_run(account: Account, name: str, place: Any) -> None:
    program = f"""
from gevent import monkey; monkey.patch_all()
import datetime, time
from libredlock import Client
asked = []
def provider():
    asked.append(1)
    return {account.user!r}, "secret-1", datetime.timedelta(seconds=0.3)
with Client({account.url!r}, credential_provider=provider, node_timeout=2).lock({name!r}):
    while len(asked) < 2:
        time.sleep(0.01)
"""
    subprocess.run([sys.executable, "-c", program], check=True, timeout=120, **place)


def test_what_is_no_provider_is_refused_and_no_password_is_shown() -> None:
    with pytest.raises(TypeError, match="credential_provider must be a function"):
        Client(NOWHERE, credential_provider="secret")
    assert "secret" not in repr(Credentials("app", "secret"))


@pytest.mark.parametrize("package", [redis, redis.asyncio], ids=["redis", "asyncio"])
def test_a_provider_with_both_methods_is_asked_as_its_own_client_does(account: Account, name: str, package: Any) -> None:
    calls = []

    class Both(redis.CredentialProvider):
        def get_credentials(self) -> tuple[str, str]:
            calls.append((redis, asyncio._get_running_loop() is not None))
            return account.login()

        async def get_credentials_async(self) -> tuple[str, str]:
            calls.append((redis.asyncio, threading.current_thread() is threading.main_thread()))
            await asyncio.sleep(0.3)
            return account.login()

    async def work() -> None:
        theirs = package.Redis.from_url(account.url, credential_provider=Both())
        # The only attempt waits for the first answer, also if that takes longer than the timeouts.
        async with AsyncClient(theirs) as client, client.lock(name, wait=0):
            assert account.is_connected()

    asyncio.run(work())
    assert calls == [(package, package is redis.asyncio)]
