"""Locks without a server. The shared scenarios also run in memory, in test_conformance.py."""

import os
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
from freezegun import freeze_time

from libredlock import Client, ConfigError, InvalidError, testing
from libredlock.compat.redis_py import Lock, UnreachableError
from libredlock.compat.redlock import RedLock
from libredlock.compat.redlock_ng import Redlock

MEMORY = "memory://per-process"


@pytest.fixture
def url(name: str) -> str:
    return f"{MEMORY}/{name}"


def is_free(url: str, name: str = "job") -> bool:
    with Client(url) as client:
        return bool(client.locked(name, skip=True)(lambda: True)())


def run(program: str) -> subprocess.CompletedProcess[str]:
    """Runs a program that finds the URL in its environment."""
    command = [sys.executable, "-c", f"import asyncio, os\nfrom libredlock import AsyncClient, Client\n{program}"]
    return subprocess.run(command, env={**os.environ, "REDLOCK_SERVERS": MEMORY}, capture_output=True, text=True, timeout=120)


def test_threads_with_their_own_clients_exclude_each_other(url: str) -> None:
    counter = 0

    def count(_: int) -> None:
        nonlocal counter
        with Client(url) as client, client.lock("counter"):
            before = counter
            time.sleep(0.001)
            counter = before + 1

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(count, range(40)))
    assert counter == 40


def test_a_key_outlives_its_client_and_expires_in_real_time(url: str) -> None:
    with freeze_time("2020-01-01") as clock:
        with Client(url) as client:
            for name, ttl in ("long", 60), ("short", 0.5):
                lock = client.lock(name, ttl=ttl)
                assert lock.acquire() and lock.detach()
        clock.tick(3600)
        assert not is_free(url, "long") and is_free(f"{url}-other", "long")
        with Client(url) as client, client.lock("short", wait=20) as lock:
            assert lock.locked()


def test_the_test_mode_takes_precedence(url: str) -> None:
    with Client(url) as client, client.lock("job"):
        with testing.mode("bypass"):
            assert is_free(url)
        assert not is_free(url)


@pytest.mark.parametrize(
    "program",
    [
        "Client().lock('job', ttl=5).acquire()",
        "for name in 'ab':\n    with Client() as client, client.lock(name): pass",
        "async def main():\n    await AsyncClient().lock('job', ttl=5).acquire()\n    os._exit(0)\nasyncio.run(main())",
        "import gevent\ngevent.spawn(Client().lock('job', ttl=5).acquire).get()",
    ],
)
def test_the_warning_is_logged_once_although_the_process_ends_at_once(program: str) -> None:
    ended = run(f"{program}\nos._exit(0)")
    assert (ended.returncode, ended.stderr.count("\n"), ended.stderr.count("no other process")) == (0, 1, 1), ended.stderr


def test_a_forked_child_starts_without_locks() -> None:
    ended = run("""
client = Client()
held = client.lock("job", ttl=60)
held.acquire()
if os.fork() == 0:
    os._exit(0 if client.lock("job").acquire(blocking=False) else 1)
print(os.wait()[1], client.inspect("job").token == held.token)
""")
    assert (ended.stdout, ended.stderr.count("no other process")) == ("0 True\n", 2)


def test_a_reset_lets_a_decorated_job_run_again_and_stays_in_its_process() -> None:
    ended = run("""
from libredlock import testing
job = Client().locked("job", skip=True, min_hold=60)(lambda: "ran")
for _ in range(3):
    testing.reset_memory()
    print(job(), flush=True)
if os.fork() == 0:
    testing.reset_memory()
    os._exit(0)
print(os.wait()[1], job())
""")
    assert ended.stdout == "ran\nran\nran\n0 None\n", ended.stderr


def test_a_reset_with_a_wrong_argument_empties_nothing(url: str) -> None:
    with Client(url) as client, client.lock("job"):
        for wrong in "", "memory://", f"{url}\0", url + "x" * (2 << 20):
            with pytest.raises(InvalidError):
                testing.reset_memory(wrong)
        with pytest.raises(TypeError):
            testing.reset_memory(client)
        with pytest.raises(RuntimeError, match=r"in memory, use testing\.reset_memory"):
            testing.lose("job")
        assert not is_free(url)


LAYERS = {
    "redis-py": lambda url: Lock(url, "job", timeout=60, blocking=False).acquire(),
    "redlock": lambda url: RedLock("job", [{"url": url, "password": "unused"}], retry_times=1).acquire(),
    "redlock-ng": lambda url: Redlock([url], retry_count=0).acquire("job", 60_000),
}


@pytest.mark.parametrize("layer", LAYERS)
def test_a_layer_shares_the_locks_and_passes_min_replicas_on(url: str, layer: str, monkeypatch: Any) -> None:
    monkeypatch.setenv("REDLOCK_MIN_REPLICAS", "1")
    with pytest.raises((ConfigError, UnreachableError), match="min_replicas"):
        LAYERS[layer](url)
    url += "?min_replicas=0"
    with Client(url) as client, client.lock("job"):
        assert not LAYERS[layer](url)
    assert LAYERS[layer](url)


@pytest.mark.parametrize("layer", LAYERS)
def test_a_layer_refuses_the_bare_scheme_with_advice(layer: str) -> None:
    with pytest.raises((ConfigError, UnreachableError), match=MEMORY):
        LAYERS[layer]("memory://?min_replicas=0")
