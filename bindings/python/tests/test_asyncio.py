"""What only asyncio needs. test_loops.py has the behaviour that all event loops share."""

import asyncio
import gc
import os
import signal

import pytest
from conftest import servers

from libredlock import AsyncClient, LockLostError, RedlockError


def run(urls, body):
    async def main():
        async with AsyncClient(urls, node_timeout=2) as client:
            return await body(client)

    return asyncio.run(main())


def test_a_block_may_end_in_another_task(urls, name):
    """As the fixtures of pytest-asyncio do."""

    async def body(client):
        async def fixture():
            async with client.lock(name, ttl=30) as lock:
                yield lock

        for is_lost in (False, True):
            held = fixture()
            lock = await asyncio.create_task(held.__anext__())
            assert lock.locked()
            if is_lost:
                await client.unlock(name, lock.token)
                await lock.lost.wait()
                with pytest.raises(LockLostError):
                    await held.__anext__()
            else:
                await held.aclose()
            assert not (await client.inspect(name)).held

    run(urls, body)


def test_the_tasks_of_a_loop_that_has_ended_do_not_disturb_the_next_one(urls, name):
    client, tasks, failures = AsyncClient(urls, node_timeout=2), [], []
    lock = client.lock(name, ttl=30)

    async def hold():
        async with lock:
            await lock.lost.wait()

    async def first():
        tasks.append(asyncio.ensure_future(hold()))
        while not lock.locked():
            await asyncio.sleep(0.01)

    async def second():
        asyncio.get_running_loop().set_exception_handler(lambda _, context: failures.append(context))
        await client.unlock(name, lock.token)
        while not lock.lost.is_set():
            await asyncio.sleep(0.01)

    loop = asyncio.new_event_loop()
    # Unlike asyncio.run(), this leaves tasks behind.
    loop.run_until_complete(first())
    loop.close()
    asyncio.run(second())
    assert not failures


def test_a_refused_argument_leaves_no_operation(urls, name):
    async def body(client):
        for wrong in (
            lambda: client.extend(name, "token", -1),
            lambda: client.lock(name, ttl=1).extend(),
            lambda: client.unlock(name, ""),
        ):
            with pytest.raises(RedlockError):
                await wrong()
        assert not client._here().pending

    run(urls, body)


def test_a_lock_waits_as_long_as_its_wait_says(urls, name):
    async def body(client):
        async with client.lock(name, ttl=30):
            assert not await client.lock(name, ttl=30, wait=0.05).acquire()

    run(urls, body)


def test_a_lost_lock_can_be_acquired_again(urls, name):
    async def body(client):
        lock = client.lock(name, ttl=30)
        assert await lock.acquire()
        with pytest.raises(RuntimeError, match="already holds"):
            await lock.acquire()
        await lock.release()
        lock = client.lock(name, ttl=0.3)
        assert await lock.acquire()
        await asyncio.wait_for(lock.lost.wait(), 20)
        assert await lock.acquire(timeout=120)

    run(urls, body)


def test_a_lock_without_a_reference_is_held_as_long_as_the_loop_runs(urls, name, caplog):
    async def body(client):
        if not await client.lock(name, ttl=3, auto_extend=True).acquire(timeout=0):
            pytest.fail("not acquired")
        gc.collect()
        assert not await client.lock(name, ttl=30).acquire(timeout=3.2)

    run(urls, body)
    assert [record.getMessage() for record in caplog.records if repr(name) in record.getMessage()]


def test_a_decorated_coroutine_runs_under_the_lock(urls, name):
    async def body(client):
        @client.locked(name, ttl=30)
        async def job(value):
            assert not await client.lock(name, ttl=30).acquire(timeout=0)
            return value + 1

        assert await job(1) == 2
        assert await client.lock(name, ttl=30).acquire(timeout=0)
        with pytest.raises(TypeError, match="coroutine function"):
            client.locked(name, ttl=30)(lambda: None)

    run(urls, body)


def test_a_block_that_ended_normally_does_not_fail_because_its_release_is_unconfirmed(name):
    with servers(3) as (urls, pids):

        async def body(client):
            async with client.lock(name, ttl=30):
                for pid in pids[:2]:
                    os.kill(pid, signal.SIGKILL)

        run(urls, body)
