"""The context variables that observers and log handlers see."""

import asyncio
import gc
import logging
from collections.abc import Iterator
from contextvars import ContextVar

import pytest

from libredlock import AsyncClient, Client, LockLostError, Observer

request: ContextVar[str | None] = ContextVar("request", default=None)


def test_an_observer_does_not_keep_the_lock_of_an_abandoned_generator(client: Client, urls: list[str], name: str) -> None:
    response: ContextVar[Iterator[None]] = ContextVar("response")

    def stream(locks: Client) -> Iterator[None]:
        with locks.lock(name):
            yield

    with Client(urls, observer=Observer(), node_timeout=2, connect_timeout=5) as observed:
        previous = response.set(stream(observed))
        next(response.get())
        assert client.inspect(name).held

        response.reset(previous)
        gc.collect()
        with client.lock(name, wait=5) as successor:
            assert successor.locked()


def test_an_event_loop_reports_a_loss_in_the_context_of_its_holder(client: Client, urls: list[str], name: str) -> None:
    seen: list[str | None] = []

    class Recorder(Observer):
        def lost(self, name: str, why: str) -> None:
            seen.append(request.get())

    async def main() -> None:
        request.set("first")
        async with AsyncClient(urls, observer=Recorder(), node_timeout=2, connect_timeout=5) as locks:
            await locks.inspect(name)
            request.set("holder")
            async with locks.lock(name) as lock:
                client.unlock(name, lock.token)
                await asyncio.sleep(60)

    with pytest.raises(LockLostError):
        asyncio.run(main())
    assert seen == ["holder"]


def test_an_event_loop_logs_a_wait_with_the_context_variables_of_the_program(
    client: Client, urls: list[str], name: str, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    seen: list[str | None] = []

    def record_request(record: logging.LogRecord) -> None:
        if name in record.getMessage():
            seen.append(request.get())

    async def main() -> None:
        request.set("program")
        async with AsyncClient(urls, node_timeout=2, connect_timeout=5) as locks:
            await locks.inspect(name)
            waiting = asyncio.create_task(locks.lock(name).acquire(timeout=60))
            while not seen and not waiting.done():
                await asyncio.sleep(0.05)
            waiting.cancel()

    caplog.set_level(logging.INFO, "libredlock")
    monkeypatch.setattr(caplog.handler, "emit", record_request)
    with client.lock(name, ttl=600):
        asyncio.run(main())
    assert seen[0] == "program"
