"""Subclasses of redis-py's clients, which may change the keys of their commands."""

import asyncio
import contextlib
import threading
from collections.abc import AsyncIterator, Iterator
from typing import Any

import pytest
import redis
import redis.asyncio
from conftest import ask

from libredlock import AsyncClient, Client, ConfigError
from libredlock.compat.redis_py import Lock


class Prefixed(redis.Redis):
    def execute_command(self, command: str, key: str, *words: Any, **options: Any) -> Any:
        return redis.Redis.execute_command(self, command, f"shop:{key}", *words, **options)


class PrefixedInSet(redis.Redis):
    def set(self, name: str, *arguments: Any, **options: Any) -> Any:
        return super().set(f"shop:{name}", *arguments, **options)


class AsyncPrefixed(redis.asyncio.Redis):
    async def execute_command(self, command: str, key: str, *words: Any, **options: Any) -> Any:
        return await super().execute_command(command, f"shop:{key}", *words, **options)


class AsyncPrefixedLater(redis.asyncio.Redis):
    async def execute_command(self, command: str, key: str, *words: Any, **options: Any) -> Any:
        await asyncio.sleep(0.01)
        return await super().execute_command(command, f"shop:{key}", *words, **options)


class PrefixedInLock(redis.Redis):
    def lock(self, name: str, *arguments: Any, **options: Any) -> Any:
        return super().lock(f"shop:{name}", *arguments, **options)


class PrefixedInOwnLock(redis.Redis):
    def lock(self, name: str, timeout: float) -> Any:  # type: ignore[override]
        return redis.lock.Lock(self, f"shop:{name}", timeout)


class PrefixedInBlock(redis.Redis):
    @contextlib.contextmanager
    def lock(self, name: str) -> Iterator[None]:  # type: ignore[override]
        with redis.Redis.lock(self, f"shop:{name}"):
            yield


class Traced(redis.Redis):
    def execute_command(self, *words: Any, **options: Any) -> Any:
        self.last_host = self.connection_pool.connection_kwargs["host"]
        return super().execute_command(*words, **options)


class AsyncTraced(redis.asyncio.Redis):
    async def execute_command(self, *words: Any, **options: Any) -> Any:
        return await super().execute_command(*words, **options)


class AsyncLimited(redis.asyncio.Redis):
    async def execute_command(self, *words: Any, **options: Any) -> Any:
        await asyncio.sleep(0.01)
        return await asyncio.wait_for(asyncio.ensure_future(super().execute_command(*words, **options)), 5)


class AsyncTracedBlock(redis.asyncio.Redis):
    @contextlib.asynccontextmanager
    async def lock(self, name: str, **options: Any) -> AsyncIterator[None]:  # type: ignore[override]
        async with super().lock(name, **options):
            yield


class WithLayer(Traced):
    def lock(self, *arguments: Any, **options: Any) -> Any:
        return redis.Redis.lock(self, *arguments, **{**options, "lock_class": Lock})


class CountedInSlot(redis.Redis):
    __slots__ = ("count",)

    def __init__(self, **options: Any) -> None:
        super().__init__(**options)
        self.count = 0

    def execute_command(self, *words: Any, **options: Any) -> Any:
        self.count += 1
        return super().execute_command(*words, **options)


class NeedsTtl(redis.Redis):
    def lock(self, name: str, ttl: float) -> Any:  # type: ignore[override]
        return super().lock(name, timeout=ttl)


class WithMutex(redis.Redis):
    lock = threading.Lock()  # type: ignore[assignment]


class OnlyInRequests(redis.Redis):
    def execute_command(self, *words: Any, **options: Any) -> Any:
        raise LookupError("there is no tenant")


@pytest.mark.parametrize(
    "kind", [Prefixed, PrefixedInSet, AsyncPrefixed, AsyncPrefixedLater, PrefixedInLock, PrefixedInOwnLock, PrefixedInBlock]
)
def test_a_subclass_that_changes_keys_needs_a_key_prefix(urls: list[str], name: str, kind: Any) -> None:
    with pytest.raises(ConfigError, match=f"{kind.__name__} changes the keys"):
        Client(kind.from_url(urls[0]))
    with Client(kind.from_url(urls[0]), key_prefix="shop:") as client, client.lock(name):
        assert ask(urls[0], "exists", f"shop:{name}") == "1"


def test_the_layer_refuses_such_a_subclass_even_on_a_pool_that_it_knows(urls: list[str], name: str) -> None:
    plain = redis.Redis.from_url(urls[0])
    with Lock(plain, name), pytest.raises(ConfigError, match="Prefixed changes the keys"):
        Lock(Prefixed(connection_pool=plain.connection_pool), name).acquire(blocking=False)


def test_a_subclass_that_only_traces_is_accepted_without_a_command(urls: list[str], caplog: Any) -> None:
    traced = Traced.from_url(urls[0])
    Client(traced).close()
    AsyncClient(AsyncTraced.from_url(urls[0]))
    assert not caplog.messages and not hasattr(traced, "last_host") and traced.connection_pool._created_connections == 0
    assert traced.ping()


def test_a_subclass_need_not_be_hashable(urls: list[str], name: str) -> None:
    unhashable = type("Unhashable", (Traced,), {"__hash__": None})
    with Client(unhashable.from_url(urls[0])) as client, client.lock(name) as lock:
        assert lock.token


@pytest.mark.parametrize("kind", [AsyncLimited, AsyncTracedBlock, WithLayer, CountedInSlot, NeedsTtl, WithMutex])
def test_other_instrumentation_is_accepted_inside_and_outside_an_event_loop(urls: list[str], kind: Any) -> None:
    def connections_of_trial() -> int:
        instrumented = kind.from_url(urls[0])
        Client(instrumented).close()
        return len(instrumented.connection_pool._available_connections)

    async def in_loop() -> int:
        return connections_of_trial()

    assert connections_of_trial() == asyncio.run(in_loop()) == 0


def test_the_layer_follows_a_prefix_that_the_method_lock_adds(urls: list[str], name: str) -> None:
    with PrefixedInLock.from_url(urls[0]).lock(name, lock_class=Lock):
        assert ask(urls[0], "exists", f"shop:{name}") == "1"


def test_a_subclass_that_cannot_be_tried_needs_a_key_prefix(urls: list[str]) -> None:
    with pytest.raises(ConfigError, match="OnlyInRequests may change the keys"):
        Client(OnlyInRequests.from_url(urls[0]))
    Client(OnlyInRequests.from_url(urls[0]), key_prefix="").close()
