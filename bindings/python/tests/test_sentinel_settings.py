"""The settings by which redis-py's Sentinel object guards against a wrong master."""

import os
from typing import Any

import pytest
import redis
import redis.asyncio

from libredlock import Client, ConfigError
from libredlock.compat.redis_py import Lock


class Choosy(redis.Sentinel):
    def check_master_state(self, state: dict[str, Any], service_name: str) -> bool:
        return bool(state["num-slaves"])


class Counting(redis.Sentinel):
    lookups = 0

    def discover_master(self, service_name: str) -> Any:
        self.lookups += 1
        return super().discover_master(service_name)


class Unchanged(redis.Sentinel):
    pass


def master_of(kind: type, **settings: Any) -> Any:
    return kind([("127.0.0.1", int(os.environ["REDLOCK_TEST_FREE_PORT"]))], **settings).master_for("main")


@pytest.mark.parametrize("kind", [redis.Sentinel, redis.asyncio.Sentinel, Unchanged, Counting])
def test_a_sentinel_object_without_a_guard_is_accepted(kind: type, caplog: pytest.LogCaptureFixture) -> None:
    Client(master_of(kind)).close()
    assert "setting" not in caplog.text


@pytest.mark.parametrize(
    "kind, settings, named",
    [
        (redis.Sentinel, {"min_other_sentinels": 1}, "min_other_sentinels"),
        (redis.asyncio.Sentinel, {"min_other_sentinels": 2}, "min_other_sentinels"),
        (redis.Sentinel, {"force_master_ip": "127.0.0.1"}, "force_master_ip"),
        (Choosy, {}, "check_master_state"),
    ],
)
def test_a_guard_that_locks_cannot_follow_is_refused(kind: type, settings: dict[str, Any], named: str) -> None:
    with pytest.raises(ConfigError, match=f"the setting {named} .* pass a URL"):
        Client(master_of(kind, **settings))


def test_the_layer_refuses_it_too(name: str) -> None:
    with pytest.raises(ConfigError, match="min_other_sentinels"):
        master_of(redis.Sentinel, min_other_sentinels=1).lock(name, lock_class=Lock)
