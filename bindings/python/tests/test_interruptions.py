"""An exception of a signal handler can arrive at any moment. These tests raise one at each moment in turn."""

import asyncio
import gc
import itertools
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import ContextDecorator
from types import FrameType
from typing import Any

import pytest
import redis
from conftest import PACKAGE, in_thread, until

from libredlock import AsyncClient, Client, Observer
from libredlock.compat.redis_py import Lock

TTL = 3


class Stop(BaseException):
    """Like KeyboardInterrupt."""


def interrupted(statement: Callable[[], object], moment: int, by: str) -> tuple[bool, Stop | None]:
    """Runs a function, and raises Stop at one of its lines or calls. Returns whether it got that far, and what came out."""
    seen, is_raised = itertools.count(1), False
    events = ("line",) if by == "line" else ("call", "c_return")

    def hook(frame: FrameType, event: str, _: object) -> Any:
        nonlocal is_raised
        file = frame.f_code.co_filename
        is_ours = file.startswith(str(PACKAGE / "libredlock")) or frame.f_code.co_name == "statement"
        if event in events and is_ours and next(seen) == moment:
            is_raised = True
            raise Stop
        return hook

    install = sys.settrace if by == "line" else sys.setprofile
    try:
        install(hook)
        try:
            statement()
        finally:
            install(None)
    except Stop as stop:
        return True, stop
    return is_raised, None


@pytest.fixture(autouse=True)
def without_collections() -> Iterator[None]:
    """Nothing may depend on the garbage collector."""
    gc.collect()
    gc.disable()
    yield
    gc.enable()


def check_every_moment(url: str, name: str, prepare: Callable[[str], Callable[[], object]], by: str) -> None:
    prepare(name)()
    names, kept = [], []
    for moment in itertools.count(1):
        names.append(f"{name}-{moment}")
        statement = prepare(names[-1])
        # An exception of a hook can leave sys.exc_info() set for good. A generator has its own.
        is_raised, stop = next(interrupted(one, moment, by) for one in [statement])
        if not is_raised:
            break
        assert stop is not None, f"moment {moment} swallows the exception"
        # Global locks stay alive, and error trackers keep tracebacks with all their frames.
        kept.append((statement, stop))
    assert moment > 30
    with redis.Redis.from_url(url) as server:
        until(lambda: not server.exists(*names))


@pytest.mark.parametrize("by", ["line", "call"])
@pytest.mark.parametrize("form", ["new lock", "global lock", "decorator", "rlock", "redis-py", "ContextDecorator"])
def test_no_moment_leaves_a_lock_behind(urls: list[str], name: str, form: str, by: str, monkeypatch: Any) -> None:
    monkeypatch.setattr("libredlock.compat.redis_py._TTL", TTL)
    client, options = Client(urls[0], node_timeout=5, observer=Observer()), {"ttl": TTL, "auto_extend": True}
    rlocks = []

    def prepare(name: str) -> Callable[[], object]:
        if form == "decorator":
            return client.locked(name, **options)(lambda: None)
        if form == "ContextDecorator":
            return type("Decorator", (Lock, ContextDecorator), {})(urls[0], name)(lambda: None)
        lock = Lock(urls[0], name) if form == "redis-py" else (client.rlock if form == "rlock" else client.lock)(name, **options)
        rlocks.extend([lock] if form == "rlock" else [])

        def statement() -> None:
            with client.lock(name, **options) if form == "new lock" else lock:
                if form == "rlock":
                    with lock:
                        pass

        return statement

    check_every_moment(urls[0], name, prepare, by)
    assert not client._calls.handle.blocks and not client._calls.handle.waits
    assert in_thread(lambda: all(one._turn().lock.acquire(blocking=False) for one in rlocks)) is True


@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
@pytest.mark.parametrize("by", ["line", "call"])
def test_no_moment_of_a_task_leaves_a_lock_behind(urls: list[str], name: str, by: str) -> None:
    client, loop = AsyncClient(urls[0], node_timeout=5), asyncio.new_event_loop()
    thread = threading.Thread(target=loop.run_forever, daemon=True)
    thread.start()
    kept = []

    async def statement(name: str) -> None:
        async with client.lock(name, ttl=TTL, auto_extend=True):
            pass

    class Steps:
        """Runs a coroutine, and counts only the moments of that, not those of the loop."""

        def __init__(self, name: str, moment: int) -> None:
            self.coroutine, self.rest = statement(name), moment

        def hook(self, frame: FrameType, event: str, _: object) -> Any:
            is_ours = frame.f_code.co_filename.startswith(str(PACKAGE / "libredlock")) or frame.f_code is statement.__code__
            if event in (("line",) if by == "line" else ("call", "c_return")) and is_ours:
                self.rest -= 1
                if self.rest == 0:
                    raise Stop
            return self.hook

        def __await__(self) -> Any:
            install = sys.settrace if by == "line" else sys.setprofile
            while True:
                install(self.hook if self.rest > 0 else None)
                try:
                    awaited = self.coroutine.send(None)
                except StopIteration:
                    return False
                except Stop as stop:
                    kept.append(stop)
                    return True
                finally:
                    install(None)
                yield awaited

    async def run() -> int:
        await statement(name)
        for moment in itertools.count(1):
            steps = Steps(f"{name}-{moment}", moment)
            if not await steps:
                assert steps.rest > 0, f"moment {moment} swallows the exception"
                return moment
        raise AssertionError

    moments = asyncio.run_coroutine_threadsafe(run(), loop).result(120)
    with redis.Redis.from_url(urls[0]) as server:
        until(lambda: not server.exists(*(f"{name}-{moment}" for moment in range(1, moments))))
    loop.call_soon_threadsafe(loop.stop)
    thread.join()
    loop.close()
    assert moments > 30 and not client._all[0].handle.blocks
