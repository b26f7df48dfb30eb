"""The settings by which redis-py's Sentinel object guards against a wrong master."""

from __future__ import annotations

import os
import re
from typing import Any

import pytest
import redis
import redis.asyncio

from libredlock import Client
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


@pytest.mark.parametrize(
    "kind, minimum, ignored",
    [
        (redis.Sentinel, 0, []),
        (redis.asyncio.Sentinel, 0, []),
        (Unchanged, 0, []),
        (Counting, 0, []),
        (redis.Sentinel, 1, ["min_other_sentinels"]),
        (redis.asyncio.Sentinel, 2, ["min_other_sentinels"]),
        (Choosy, 0, ["check_master_state"]),
    ],
)
def test_only_an_ignored_guard_gets_a_warning(
    kind: type, minimum: int, ignored: list[str], caplog: pytest.LogCaptureFixture
) -> None:
    Client(master_of(kind, min_other_sentinels=minimum)).close()
    assert re.findall(r"the setting (\w+)", caplog.text) == ignored


def test_the_layer_warns_once_for_a_sentinel_object(name: str, caplog: pytest.LogCaptureFixture) -> None:
    sentinel = master_of(redis.Sentinel, min_other_sentinels=1).connection_pool.sentinel_manager
    for _ in range(3):
        sentinel.master_for("main").lock(name, lock_class=Lock)
    assert caplog.text.count("min_other_sentinels") == 1
