"""With the default timeouts, the caller's own limit ends a call although the library would wait longer for the server."""

import asyncio
import os
import subprocess
import sys
import time

import pytest
from conftest import PACKAGE, ask, until
from network import Proxy

from libredlock import AsyncClient
from libredlock.compat.redlock_ng import Redlock, RedlockConfig

#: A patient call would outlast a pause of this many milliseconds.
PAUSE_MS = 900


def ends_early(proxy: Proxy, name: str, phase: str, query: str = "") -> bool:
    """Pauses the server in one phase of a block, and cancels the task. Returns whether it has ended during the pause."""
    begun = []

    def stall_if(current: str) -> None:
        if phase == current:
            begun.append(time.monotonic())
            proxy.pause(PAUSE_MS)
            asyncio.get_running_loop().call_later(0.02, asyncio.current_task().cancel)

    async def work() -> None:
        async with AsyncClient(proxy.url + query) as client:
            await client.wait_ready()
            stall_if("acquiring")
            async with client.lock(name, ttl=600, wait=0) as lock:
                stall_if("extending")
                await lock.extend()
                stall_if("working")
                await asyncio.sleep(60 if phase == "working" else 0)
                stall_if("releasing")

    with pytest.raises(asyncio.CancelledError):
        asyncio.run(work())
    return time.monotonic() - begun[0] < PAUSE_MS / 1000


@pytest.mark.parametrize("phase", ["acquiring", "extending", "working", "releasing"])
def test_a_cancelled_task_does_not_wait_for_a_slow_server(
    urls: list[str], name: str, monkeypatch: pytest.MonkeyPatch, phase: str
) -> None:
    assert ends_early(Proxy(monkeypatch), name, phase)
    until(lambda: ask(urls[0], "exists", name) == "0")


def test_a_cancelled_task_leaves_a_release_its_explicit_timeout(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    assert not ends_early(Proxy(monkeypatch), name, "working", "?timeout=4s")


def test_a_timeout_of_zero_in_the_url_does_not_delay_a_cancelled_task(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    assert ends_early(Proxy(monkeypatch), name, "working", "?read_timeout=0")


def test_a_timeout_of_gevent_does_not_wait_for_a_slow_server(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    proxy = Proxy(monkeypatch)
    program = f"""
from gevent import monkey; monkey.patch_all()
import gevent, libredlock
client, limit = libredlock.Client({proxy.url!r}), gevent.Timeout(0.02)
try:
    with client.lock({name!r}):
        input("locked\\n")
        limit.start()
        gevent.sleep(60)
except gevent.Timeout:
    print("ended")
"""
    command, environment = [sys.executable, "-uc", program], {**os.environ, "PYTHONPATH": str(PACKAGE)}
    with subprocess.Popen(command, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as child:
        assert child.stdout.readline() == "locked\n"
        begun = time.monotonic()
        proxy.pause(PAUSE_MS)
        print(file=child.stdin, flush=True)
        assert child.stdout.readline() == "ended\n"
        assert time.monotonic() - begun < PAUSE_MS / 1000


def test_the_layer_for_redlock_ng_passes_on_only_chosen_timeouts(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    urls = [Proxy(monkeypatch, round_trip_ms=150).url]
    with Redlock(urls) as manager:
        assert manager.acquire(name, 10_000).valid
    assert RedlockConfig(masters=urls, socket_timeout=0.1).arguments(0, 0)[1]["node_timeout"] == 0.1
