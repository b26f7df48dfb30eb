"""How a job ends: what a close waits for, and what it logs."""

from __future__ import annotations

import asyncio
import time

import pytest
from conftest import until

from libredlock import AsyncClient, Client, RedlockError

Log = pytest.LogCaptureFixture


def losses(log: Log, name: str) -> int:
    return sum(name in message and "lost" in message for message in log.messages)


@pytest.mark.parametrize("release", [True, False])
def test_a_block_whose_lock_expires_after_a_close_is_logged_once(client: Client, name: str, caplog: Log, release: bool) -> None:
    with pytest.raises(RedlockError), client.lock(name, ttl=2, auto_extend=True):
        client.close(release=release)
        assert losses(caplog, name) == 0
        until(lambda: losses(caplog, name))
        time.sleep(1)
    assert losses(caplog, name) == 1


@pytest.mark.parametrize("release", [True, False])
def test_a_task_whose_lock_expires_after_a_close_is_logged_once(urls: list[str], name: str, caplog: Log, release: bool) -> None:
    async def work() -> None:
        client = AsyncClient(urls)
        async with client.lock(name, ttl=2, auto_extend=True):
            try:
                await client.close(release=release)
            finally:
                time.sleep(3)

    with pytest.raises(RedlockError):
        asyncio.run(work())
    assert losses(caplog, name) == 1


def test_a_block_that_ends_soon_after_a_close_is_not_logged(client: Client, name: str, caplog: Log) -> None:
    with pytest.raises(RedlockError), client.lock(name, ttl=2):
        client.close(release=True)
    time.sleep(3)
    assert not caplog.records
