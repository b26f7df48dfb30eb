"""Clients of redis-py whose ``connection_class`` is a function."""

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


class Tunnelled(redis.Connection):
    def _connect(self) -> Any:
        raise NotImplementedError


@pytest.mark.parametrize("kind", [Tunnelled, functools.partial(redis.SSLConnection), lambda **given: redis.Connection(**given)])
def test_other_code_that_can_choose_the_server_is_refused(urls: list[str], name: str, kind: Any) -> None:
    cache = redis.Redis.from_url(urls[0], connection_class=kind)
    details = {"url": urls[0], "connection_class": kind}
    for call in (lambda: Client(cache), lambda: Lock(cache, name), lambda: RedLock(name, [details])):
        with pytest.raises(ConfigError, match="the setting connection_class .* pass a URL"):
            call()


def test_a_function_that_fails_is_a_configuration_error(urls: list[str]) -> None:
    with pytest.raises(ConfigError, match="connection_class.*ZeroDivisionError"):
        Client(redis.Redis.from_url(urls[0], connection_class=lambda **_: 1 / 0))
