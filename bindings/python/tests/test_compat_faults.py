"""What ends a layer's call in an outage. tests/compat compares the layers with their originals in short faults."""

import asyncio
import contextlib
import socketserver
import threading
import time
from collections.abc import Iterator
from typing import Any

import pytest
import redis
from conftest import NOWHERE, ask, own_server
from network import Proxy
from redis.backoff import ConstantBackoff, ExponentialBackoff, NoBackoff
from redis.retry import Retry

from libredlock.compat.redis_py import AsyncLock, Lock
from libredlock.compat.redlock import RedLock


@pytest.fixture
def proxy(monkeypatch: pytest.MonkeyPatch) -> Iterator[Proxy]:
    made = Proxy(monkeypatch)
    yield made
    made.pause(0)


@contextlib.contextmanager
def fails_after(least: float, most: float, kind: type[BaseException] = redis.ConnectionError) -> Iterator[None]:
    begun = time.monotonic()
    with pytest.raises(kind):
        yield
    assert least <= time.monotonic() - begun < most


def held(server: Any, name: str, timeout: float | None = 60) -> Lock:
    lock = Lock(server, name, timeout)
    assert lock.acquire()
    return lock


@pytest.mark.parametrize(("end", "least", "most"), [("?socket_timeout=0.5#main", 0.4, 4), ("?socket_connect_timeout=\n", 4.8, 8)])
def test_a_timeout_in_a_url_is_read_as_redis_py_reads_it(end: str, least: float, most: float, name: str, proxy: Proxy) -> None:
    lock = held(proxy.url + end, name)
    proxy.pause(60_000)
    with fails_after(least, most):
        lock.reacquire()


def test_a_repeated_extension_adds_its_time_once(name: str, proxy: Proxy) -> None:
    with own_server() as (_, output):
        url = output.readline().strip()
        lock = held(url, name)
        ask(url, "client", "pause", 2500)
        assert lock.extend(100)
        assert 120 < int(ask(url, "ttl", name)) <= 165


@pytest.mark.parametrize("timeout", [60, None])
def test_a_release_outlasts_a_stall(timeout: float | None, name: str, proxy: Proxy, urls: list[str]) -> None:
    lock = held(proxy.url, name, timeout)
    proxy.pause(2500)
    lock.release()
    assert ask(urls[0], "exists", name) == "0"


def test_a_lasting_stall_ends_a_call_after_five_seconds(name: str, proxy: Proxy) -> None:
    lock = RedLock(name, [{"url": proxy.url}])
    assert lock.acquire()
    proxy.pause(60_000)
    with fails_after(4.8, 8):
        lock.release()


@pytest.mark.parametrize(("query", "timeout"), [("", 2.5), ("?socket_timeout=0.5", 60)])
def test_the_lease_or_a_timeout_ends_an_extension(query: str, timeout: float, name: str, proxy: Proxy) -> None:
    lock = held(proxy.url + query, name, timeout)
    proxy.pause(60_000)
    with fails_after(0.4, 4):
        lock.reacquire()


@pytest.mark.parametrize(
    ("retry", "least"),
    [(None, 0), (Retry(NoBackoff(), 3), 0), (Retry(ExponentialBackoff(), 3), 0), (Retry(ConstantBackoff(0.5), 2), 0.9)],
)
def test_refused_connections_end_a_call_when_the_client_would_give_up(retry: Retry | None, least: float, name: str) -> None:
    with fails_after(least, least + 2):
        Lock(redis.Redis.from_url(NOWHERE, retry=retry), name).locked()


@pytest.mark.parametrize(("code", "least"), [("LOADING", 2), ("CLUSTERDOWN", 2), ("TRYAGAIN", 2), ("BUSY", 0)])
def test_only_a_refusal_that_redis_py_repeats_prolongs_a_call(code: str, least: float, name: str) -> None:
    class Refuser(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            with contextlib.suppress(OSError):
                while self.request.recv(4096):
                    self.request.sendall(f"-{code} not now\r\n".encode())

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Refuser) as server:
        server.daemon_threads = True
        threading.Thread(target=server.serve_forever, daemon=True).start()
        client = redis.Redis("127.0.0.1", server.server_address[1], socket_timeout=2.5, retry=Retry(ConstantBackoff(1.25), 2))
        with contextlib.ExitStack() as stack, fails_after(least, 2 * least + 2, redis.RedisError):
            stack.callback(server.shutdown)
            Lock(client, name).locked()


def test_a_missing_key_does_not_confirm_the_release_of_a_lock_that_may_have_expired(name: str, proxy: Proxy) -> None:
    lock = Lock(proxy.url, name, 60)
    assert not lock.locked()
    proxy.pause(2500)
    with pytest.raises(redis.ConnectionError):
        lock.do_release(b"expired")


def test_an_answered_query_does_not_confirm_a_release_that_the_server_refuses(name: str, proxy: Proxy) -> None:
    with own_server() as (_, output):
        url = output.readline().strip()
        lock = held(url, name)
        ask(url, "config", "set", "min-replicas-to-write", 1)
        ask(url, "client", "pause", 2500)
        with pytest.raises(redis.ConnectionError):
            lock.release()
        assert lock.owned()


def test_ctrl_c_in_a_block_is_not_held_up(name: str, proxy: Proxy) -> None:
    with fails_after(0, 4, KeyboardInterrupt), Lock(proxy.url, name, 60):
        proxy.pause(60_000)
        raise KeyboardInterrupt


@pytest.mark.parametrize("work", [0, 60], ids=["in the release", "in the body"])
def test_a_cancellation_is_not_held_up(work: float, name: str, proxy: Proxy) -> None:
    async def job() -> None:
        async with AsyncLock(proxy.url, name, 60):
            proxy.pause(60_000)
            await asyncio.sleep(work)

    async def main() -> None:
        with fails_after(1.4, 4.5, asyncio.TimeoutError):
            await asyncio.wait_for(job(), 1.5)

    asyncio.run(main())
