"""Clients of redis-py whose ``connection_class`` is a function."""

from __future__ import annotations

import functools
from typing import Any

import fakeredis
import pytest
import redis
from conftest import ask

from libredlock import Client, ConfigError, testing
from libredlock.compat.redis_py import Lock
from libredlock.compat.redlock import RedLock


@pytest.mark.filterwarnings("ignore::DeprecationWarning")
@pytest.mark.parametrize(
    "kind",
    [fakeredis.FakeConnection, functools.partial(fakeredis.FakeConnection), lambda **given: fakeredis.FakeConnection(**given)],
)
def test_a_function_that_creates_fakes_is_a_test_double(urls: list[str], name: str, kind: Any) -> None:
    cache = redis.Redis.from_url(urls[0], connection_class=kind)
    for lock in (Client(cache).lock(name), Lock(cache, name), RedLock(name, [cache])):
        with testing.mode("bypass"), lock:
            assert ask(urls[0], "exists", name) == "0"
        with pytest.raises(TypeError, match="test double"):
            lock.acquire()


def test_another_function_gives_real_locks_and_a_warning(urls: list[str], name: str, caplog: Any) -> None:
    cache = redis.Redis.from_url(urls[0], connection_class=lambda **given: redis.Connection(**given))
    with Client(cache, node_timeout=2) as client, client.lock(name):
        assert cache.exists(name)
    assert "the setting connection_class of the Redis client is ignored" in caplog.text


@pytest.mark.parametrize("kind", [functools.partial(redis.SSLConnection), lambda **given: redis.SSLConnection(**given)])
def test_a_function_that_uses_tls_does_not_lose_it(urls: list[str], kind: Any) -> None:
    with Client(redis.Redis.from_url(urls[0], connection_class=kind)) as client:
        assert client.node_stats()[0].url.startswith("rediss://")


def test_a_function_that_fails_is_a_configuration_error(urls: list[str]) -> None:
    with pytest.raises(ConfigError, match="connection_class.*ZeroDivisionError"):
        Client(redis.Redis.from_url(urls[0], connection_class=lambda **_: 1 / 0))
