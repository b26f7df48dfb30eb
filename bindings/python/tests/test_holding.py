"""Which locks are extended, and which waits are refused. The shared scenarios have the basic cases."""

import asyncio
import contextlib
import math
import threading
import time
from typing import Any

import pytest
from conftest import ask, in_thread

from libredlock import AsyncClient, Client, ConfigError, InvalidError, LockLostError, RedlockError
from libredlock.compat import redis_py


def test_every_kind_of_block_is_extended_whatever_its_ttl(client: Client, name: str) -> None:
    @client.locked(f"{name}/decorator", ttl=2)
    def work() -> list[bool]:
        time.sleep(2.5)
        return [client.inspect(f"{name}/{kind}").held for kind in ("decorator", "stack", "rlock", "again", "token", "bare")]

    with_token, bare = client.lock(f"{name}/token", ttl=2), client.lock(f"{name}/bare", ttl=2)
    with_token.set_token(b"mine")
    with bare:
        pass
    assert bare.acquire()
    with contextlib.ExitStack() as stack, client.rlock(f"{name}/rlock", ttl=2), client.lock(f"{name}/again", ttl=2) as again:
        stack.enter_context(client.lock(f"{name}/stack", ttl=2))
        assert stack.enter_context(with_token).token == b"mine"
        again.release()
        assert again.acquire()
        assert work() == [True, True, True, True, True, False]


def test_a_minimum_hold_time_without_a_wait_is_refused_on_every_route(urls: list[str], client: Client, name: str) -> None:
    async def enter() -> None:
        async with AsyncClient(urls) as tasks, tasks.lock(name, min_hold=5):
            pass

    lock, rlock = client.lock(name, min_hold=5), client.rlock(name, min_hold=5)
    calls = [lock.acquire, lock.__enter__, rlock.acquire, rlock.__enter__, lambda: client.locked(name, min_hold=5)]
    for call in [*calls, lambda: asyncio.run(enter())]:
        with pytest.raises(InvalidError, match=r"wait=0 .* wait=None .* once per interval, use once\(\)"):
            call()
    assert not client.inspect(name).held


@pytest.mark.parametrize("options", [{"wait": None}, {"wait": math.inf}, {"wait": 5}, {"retries": 3}], ids=str)
def test_a_minimum_hold_time_is_accepted_with_any_explicit_wait(client: Client, name: str, options: dict[str, Any]) -> None:
    assert client.locked(name, min_hold=5, **options)(lambda: "ran")() == "ran"
    assert client.rlock(f"{name}/rlock", min_hold=5, **options).acquire()


def test_a_call_or_its_client_may_limit_that_wait_too(urls: list[str], client: Client, name: str) -> None:
    assert client.lock(f"{name}/call", ttl=5, min_hold=5).acquire(timeout=5)
    assert client.locked(f"{name}/skip", min_hold=5, skip=True)(lambda: "ran")() == "ran"
    with Client(urls, retry_count=3) as limited:
        assert limited.lock(f"{name}/client", ttl=5, min_hold=5).acquire()


@pytest.mark.parametrize(
    "held, wanted",
    [([{}], {}), ([{"ttl": 60}], {"shared": True}), ([{"shared": True}], {}), ([{"limit": 2}] * 2, {"limit": 2})],
    ids=str,
)
def test_a_wait_that_can_never_end_is_refused(urls: list[str], client: Client, name: str, held: Any, wanted: Any) -> None:
    def nest(rest: list[dict[str, Any]]) -> None:
        if rest:
            with client.lock(name, **rest[0]):
                return nest(rest[1:])
        assert not client.lock(name, **wanted).acquire(timeout=0.1) and not client.lock(name, retries=1, **wanted).acquire()
        with Client(urls) as other, pytest.raises(RuntimeError, match="would never end"):
            other.lock(name, **wanted).acquire()

    nest(held)
    assert in_thread(lambda: nest(held)) is None


def test_a_blocking_wait_for_the_lock_of_a_task_in_the_same_thread_is_refused(urls: list[str], client: Client, name: str) -> None:
    async def work() -> None:
        async with AsyncClient(urls) as tasks, tasks.lock(name):
            client.lock(name).acquire()

    with pytest.raises(RuntimeError, match="would never end"):
        asyncio.run(work())


def test_a_wait_for_an_own_lock_goes_on_if_something_else_can_end_it(client: Client, name: str) -> None:
    def rows() -> Any:
        with client.lock(name):
            yield

    def wait() -> None:
        begun = rows()
        next(begun)
        threading.Timer(0.3, list, [begun]).start()
        list(rows())
        with contextlib.ExitStack() as stack:
            stack.enter_context(client.lock(name))
            threading.Timer(0.3, stack.pop_all().close).start()
        with contextlib.suppress(RedlockError), client.lock(name, ttl=1, max_hold=0.5), client.lock(name):
            pass

    wait()
    assert in_thread(wait) is None


def test_a_lock_outlives_the_exit_stack_that_is_dropped_without_being_closed(client: Client, name: str) -> None:
    lock = contextlib.ExitStack().enter_context(client.lock(name))
    assert not client.lock(name).acquire(timeout=0.2)
    lock.release()


def test_a_subclass_that_overrides_enter_also_outlives_its_dropped_stack(urls: list[str], client: Client, name: str) -> None:
    class Logged(redis_py.Lock):
        def __enter__(self):
            return super().__enter__()

    lock = contextlib.ExitStack().enter_context(Logged(urls, name, timeout=30))
    assert not client.lock(name).acquire(timeout=0.2)
    lock.release()


def test_a_stack_whose_lock_was_lost_leaves_the_successor_alone(client: Client, name: str) -> None:
    lock, first, second = client.lock(name), contextlib.ExitStack(), contextlib.ExitStack()
    assert in_thread(lambda: first.enter_context(lock)) is lock
    client.force_unlock(name)
    second.enter_context(lock)
    with pytest.raises(LockLostError):
        first.close()
    assert client.inspect(name).held
    second.close()


def test_a_stack_frees_its_own_permit_in_any_task(urls: list[str], name: str) -> None:
    async def main() -> None:
        async with AsyncClient(urls, node_timeout=5) as client:
            lock, first, second = client.lock(name, limit=2), contextlib.AsyncExitStack(), contextlib.AsyncExitStack()
            await asyncio.create_task(first.enter_async_context(lock))
            await second.enter_async_context(lock)
            token = lock.token
            await asyncio.create_task(first.aclose())
            assert lock.locked() and lock.token == token
            await second.aclose()
            assert not (await client.inspect(name)).held

    asyncio.run(main())


def test_the_stack_of_an_rlock_may_end_inside_a_later_block(client: Client, name: str) -> None:
    lock, stack = client.rlock(name), contextlib.ExitStack()
    stack.enter_context(lock)
    with lock:
        stack.close()
        assert client.inspect(name).held
    assert not client.inspect(name).held


@pytest.mark.parametrize("is_looked_up_first", [False, True])
def test_a_lock_can_be_entered_by_hand_without_a_calling_frame(client: Client, name: str, is_looked_up_first: bool) -> None:
    lock = client.lock(name)
    leave = lock.__exit__ if is_looked_up_first else None
    assert pytest.importorskip("greenlet").greenlet(lock.__enter__).switch() is lock
    assert not client.lock(name).acquire(timeout=0.2)
    (leave or lock.__exit__)(None, None, None)
    assert not client.inspect(name).held


def test_a_block_whose_key_was_just_deleted_does_not_refuse_a_wait(urls: list[str], client: Client, name: str) -> None:
    def take_over() -> None:
        with Client(urls) as rival, pytest.raises(LockLostError), client.lock(name):
            rival.force_unlock(name)
            with rival.lock(name):
                taken.append(True)

    taken: list[bool] = []
    take_over()
    assert in_thread(take_over) is None
    assert taken == [True, True]


def test_a_forced_unlock_removes_a_foreign_value_only_with_any_token(urls, name):
    async def force(**options):
        async with AsyncClient(urls[0]) as client:
            return await client.force_unlock(name, **options)

    client = Client(urls[0])
    for call in (lambda **options: client.force_unlock(name, **options), lambda **options: asyncio.run(force(**options))):
        ask(urls[0], "set", name, '{"total": 120}')
        with pytest.raises(ConfigError, match="any_token"):
            call()
        with pytest.raises(TypeError, match="any_token must be True or False"):
            call(any_token="false")
        assert call(any_token=True) == 1
