"""The layers give a new connection as much time as their originals take to give up, up to two seconds."""

from collections.abc import Callable
from typing import Any

import pytest
import redis
from network import Proxy

from libredlock._native import lib
from libredlock.compat.redis_py import Lock
from libredlock.compat.redlock import RedLock
from libredlock.compat.redlock.nodes import Nodes
from libredlock.compat.redlock_ng import Redlock, RedlockConfig

LAYERS: dict[str, Callable[[str, str], object]] = {
    "redis-py": lambda url, name: Lock(redis.Redis.from_url(url, socket_timeout=3), name, 30).acquire(blocking=False),
    "redlock": lambda url, name: RedLock(name, [{"url": url}]).acquire(),
    "redlock with a timeout": lambda url, name: RedLock(name, [{"url": url, "socket_timeout": 3}], 1).acquire(),
    "redlock-ng": lambda url, name: Redlock(RedlockConfig(masters=[url], socket_timeout=3), 0).acquire(name, 30_000),
}


@pytest.mark.parametrize("layer", LAYERS)
def test_a_slow_connection_is_awaited(layer: str, name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    proxy = Proxy(monkeypatch)
    proxy.pause(800)
    assert LAYERS[layer](proxy.url, name)


@pytest.mark.parametrize(
    ("url", "timeouts", "of_redlock", "of_ng"),
    [
        ("redis://a", {"socket_timeout": 0.1}, 0.5, 0.5),
        ("redis://a", {"socket_timeout": 0.7}, 0.7, 1.4),
        ("rediss://a", {"socket_timeout": 0.3}, 0.5, 0.6),
        ("redis://:a,b@sentinel", {"socket_timeout": 30}, 2, 2),
        ("redis://a", {"socket_timeout": 30, "socket_connect_timeout": 0.2}, 0.2, 0.2),
        ("redis://a?socket_connect_timeout=0.2", {"socket_timeout": 30}, 0.2, 0.2),
        ("redis+sentinel://a/master", {"socket_timeout": 30}, None, None),
        ("redis://a,b", {"socket_timeout": 30}, None, None),
    ],
)
def test_the_time_for_connecting_follows_the_settings(
    url: str, timeouts: dict[str, Any], of_redlock: float | None, of_ng: float | None, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert RedlockConfig(masters=[url], **timeouts).arguments(0, 0)[1].get("connect_timeout") == of_ng
    monkeypatch.setattr("libredlock.compat.redlock.nodes.Client", lambda _, **options: options.get("connect_timeout"))
    assert Nodes([{"url": url, **timeouts}]).client == of_redlock


@pytest.mark.parametrize(
    ("call", "is_kept"),
    [
        (lambda url: Lock(redis.Redis.from_url(url), "job"), True),
        (lambda url: Lock(redis.Redis.from_url(url, socket_connect_timeout=5), "job"), True),
        (lambda url: Lock(redis.Redis.from_url(url, socket_connect_timeout=2), "job"), False),
        (lambda url: Nodes([{"url": url, "socket_timeout": 1}]).client, True),
        (lambda url: Nodes([{"url": url, "socket_connect_timeout": 5}]).client, False),
        (lambda url: Redlock(RedlockConfig(masters=[url], socket_timeout=1)), True),
        (lambda url: Redlock(RedlockConfig(masters=[url], socket_timeout=1, socket_connect_timeout=1)), False),
    ],
)
def test_handshakes_are_kept_unless_the_program_has_chosen_the_connect_timeout(call, is_kept, monkeypatch) -> None:
    statuses, keep = [], lib.redlock_options_keep_handshakes
    monkeypatch.setattr(lib, "redlock_options_keep_handshakes", lambda options: statuses.append(keep(options)))
    call(Proxy(monkeypatch).url)
    assert statuses == ([0] if is_kept else [])
