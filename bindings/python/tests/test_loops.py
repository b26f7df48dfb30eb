"""The same behaviour on every event loop: asyncio, uvloop and trio, with and without anyio."""

import asyncio
import gc
import os
import subprocess
import sys
import threading
import time

import anyio
import pytest
from conftest import NOWHERE, ask, until

from libredlock import AsyncClient, Client, ClosedError, LockLostError, NoQuorumError
from libredlock.compat.redis_py import AsyncLock as RedisPyLock

LOOPS = [
    pytest.param(("asyncio", {}), id="asyncio"),
    pytest.param(("asyncio", {"use_uvloop": True}), id="uvloop"),
    pytest.param(("trio", {}), id="trio"),
]


async def eventually(check):
    while not check():
        await anyio.sleep(0.01)


async def until_free(client, name):
    await eventually(lambda: not client.inspect(name).held)


@pytest.fixture(params=LOOPS)
def run(request, urls):
    backend, options = request.param

    def run(body):
        async def main():
            async with AsyncClient(urls, node_timeout=2) as client:
                if options:
                    assert "uvloop" in type(asyncio.get_running_loop()).__module__
                with anyio.fail_after(300):
                    return await body(client)

        return anyio.run(main, backend=backend, backend_options=options)

    return run


def test_a_block_holds_the_lock_and_a_waiter_gets_it_afterwards(run, name):
    order = []

    async def body(client):
        async def second():
            async with client.lock(name, ttl=30) as lock:
                order.append(("second", lock.locked()))

        async with anyio.create_task_group() as group:
            async with client.lock(name, ttl=30, fence=True) as lock:
                group.start_soon(second)
                await eventually(lambda: client._here().pending)
                await lock.extend(60)
                assert lock.remaining > 30 and lock.fence
                order.append(("first", lock.locked()))

    run(body)
    assert order == [("first", True), ("second", True)]


def test_a_cancelled_wait_leaves_no_key_and_no_operation(run, name, client):
    async def body(mine):
        async with mine.lock(name, ttl=30) as held:
            async with anyio.create_task_group() as group:
                for _ in range(20):
                    group.start_soon(mine.lock(name, ttl=30).acquire)
                await eventually(lambda: len(mine._here().pending) == 20)
                group.cancel_scope.cancel()
            assert not mine._here().pending
            assert client.inspect(name).token == held.token
        # Nobody is left to acquire it.
        await until_free(client, name)

    run(body)


def test_a_client_inspects_and_counts_and_waits_for_its_nodes(run, urls, name):
    async def body(client):
        await client.wait_ready(20)
        assert not (await client.inspect(name)).held
        async with client.lock(name, ttl=30) as lock:
            seen = await client.inspect(name)
            assert seen.held and seen.token == lock.token and [node.url for node in seen.nodes] == urls
        assert client.stats()["acquired"] == 1
        async with AsyncClient([NOWHERE]) as nowhere:
            for failing in (nowhere.inspect(name), nowhere.wait_ready(0.1)):
                with pytest.raises(NoQuorumError, match="refused"):
                    await failing

    run(body)


def test_a_client_that_the_program_has_forgotten_closes_its_connections(run, urls, name):
    async def body(_):
        async def use():
            async with AsyncClient(urls, node_timeout=2).lock(name, ttl=30):
                pass

        def count():
            gc.collect()
            return len(os.listdir("/proc/self/fd"))

        await use()
        before = count()
        for _ in range(5):
            await use()
        while count() > before:
            await anyio.sleep(0.01)

    run(body)


def test_a_loss_before_the_task_runs_is_noticed(run, name, client):
    holder = client.lock(name, ttl=30)

    async def body(client):
        lock = client.lock(name, ttl=0.3, auto_extend=False)

        async def enter():
            with pytest.raises(LockLostError):
                async with lock:
                    pytest.fail("the body ran")

        async with anyio.create_task_group() as group:
            with holder:
                group.start_soon(enter)
                await eventually(lambda: client._here().pending)
            while client._here().pending:
                client._here().turn()
            time.sleep(0.4)
            client._here().turn()
        assert lock.lost.is_set()

    run(body)


def test_loss_ends_the_body_and_its_cancellation_is_used_up(run, name, client):
    async def body(mine):
        lock = mine.lock(name, ttl=30, auto_extend=True)
        told = []

        async def watch():
            told.append(await lock.lost.wait())

        async with anyio.create_task_group() as group:
            group.start_soon(watch)
            with pytest.raises(LockLostError):
                async with lock:
                    client.unlock(name, lock.token)
                    await anyio.sleep(50)
                    pytest.fail("the body went on")
            await anyio.sleep(0.01)
        assert told == [True] and not lock.locked()
        # It can be acquired again.
        async with lock:
            assert lock.locked() and not lock.lost.is_set()

    run(body)


def test_a_task_that_lost_the_lock_does_not_release_that_of_another(run, name, client):
    async def body(mine):
        lock = mine.lock(name, ttl=30)
        with pytest.raises(LockLostError):
            async with lock:
                client.unlock(name, lock.token)
                try:
                    await anyio.sleep(50)
                finally:
                    with anyio.CancelScope(shield=True), pytest.raises(RuntimeError, match="second object"):
                        await lock.acquire()
        async with lock:
            lock.ensure_held()

    run(body)


def test_a_body_that_is_cancelled_from_outside_releases_its_lock(run, name, client):
    async def body(mine):
        with anyio.CancelScope() as scope:
            async with mine.lock(name, ttl=30):
                scope.cancel()
                await anyio.sleep(50)
        assert scope.cancelled_caught
        await until_free(client, name)

    run(body)


def test_a_thousand_tasks_share_one_client(run, name):
    most, inside, turns = 0, [0] * 50, 0

    async def body(client):
        async def work(number):
            nonlocal most, turns
            place = number % len(inside)
            async with client.lock(f"{name}-{place}", ttl=60):
                inside[place] += 1
                most = max(most, inside[place])
                await anyio.sleep(0)
                inside[place] -= 1
                turns += 1

        async with anyio.create_task_group() as group:
            for number in range(1_000):
                group.start_soon(work, number)

    run(body)
    assert (most, turns) == (1, 1_000)


def test_a_turn_that_comes_after_closing_does_nothing(run, name):
    async def body(client):
        assert await client.lock(name, ttl=1).acquire()
        events = client._here()
        await client.close()
        events.turn()

    run(body)


@pytest.mark.parametrize("backend", ["asyncio", "trio"])
def test_a_client_serves_one_loop_after_the_other_with_the_same_connections(urls, name, backend):
    client = AsyncClient(urls, node_timeout=2)
    lock = client.lock(name, ttl=3, auto_extend=True)

    async def take():
        assert await lock.acquire()

    async def hold():
        # The lease moves to the new loop, which extends it.
        assert (await client.inspect(name)).held
        await eventually(lambda: client.stats()["extended"] >= 2)
        assert lock.locked() and not await client.lock(name, ttl=30).acquire(timeout=0)
        await lock.release()
        async with lock:
            return client.stats()["acquired"]

    anyio.run(take, backend=backend)
    assert anyio.run(hold, backend=backend) == 2
    assert len(client._all) == 1


@pytest.mark.parametrize(("backend", "options"), [loop.values[0] for loop in LOOPS], ids=["asyncio", "uvloop", "trio"])
def test_a_lock_extends_itself_while_its_loop_is_busy_and_after_its_end(urls, name, backend, options, caplog):
    client = AsyncClient(urls, node_timeout=2)
    lock = client.lock(name, ttl=3, auto_extend=True)

    async def work():
        assert await lock.acquire()
        until(lambda: client.stats()["extended"])

    anyio.run(work, backend=backend, backend_options=options)
    extended = client.stats()["extended"]
    until(lambda: client.stats()["extended"] > extended + 3)
    anyio.run(lock.release, backend=backend, backend_options=options)
    assert not caplog.messages


def test_a_closed_loop_ends_its_blocks_and_waits_but_no_other_lock(urls, client, name, caplog):
    closing, loop = AsyncClient(urls, node_timeout=2, default_ttl=3), asyncio.new_event_loop()
    bare, stranded, tasks = closing.lock(f"{name}-bare"), closing.lock(name), []

    async def never_end():
        async with stranded:
            await asyncio.Event().wait()

    async def job():
        assert await bare.acquire()
        tasks.append(asyncio.create_task(never_end()))
        await eventually(stranded.locked)
        tasks.append(asyncio.create_task(closing.lock(name).acquire()))
        await asyncio.sleep(0)

    loop.run_until_complete(job())
    loop.close()
    (warning,) = [message for message in caplog.messages if "event loop was closed" in message]
    assert repr(name) in warning
    with client.lock(name, wait=120):
        assert bare.locked()
    asyncio.run(bare.release())


def test_loops_that_run_at_the_same_time_share_a_client(urls, name):
    client, both = AsyncClient(urls, node_timeout=2), threading.Barrier(2)
    lock, inside, turns = client.lock(name, ttl=30), [0], []

    async def work():
        both.wait(120)
        for _ in range(10):
            async with lock:
                inside[0] += 1
                await asyncio.sleep(0.001)
                turns.append(inside[0])
                inside[0] -= 1

    threads = [threading.Thread(target=asyncio.run, args=(work(),)) for _ in range(2)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(120)
    assert turns == [1] * 20
    asyncio.run(client.close())
    with pytest.raises(ClosedError):
        asyncio.run(lock.acquire())


def test_a_plain_close_cancels_a_body_like_a_loss(run, name):
    ends = []

    async def body(closing):
        async def work():
            with pytest.raises(LockLostError):
                async with closing.lock(name, ttl=30, auto_extend=True):
                    ends.append("began")
                    await anyio.sleep(60)
            ends.append("ended")

        async with anyio.create_task_group() as group:
            group.start_soon(work)
            while not ends:
                await anyio.sleep(0.01)
            await closing.close()

    run(body)
    assert ends == ["began", "ended"]


def test_closing_ends_what_waits_in_other_loops(urls, name):
    client, results = AsyncClient(urls, node_timeout=2), []

    async def wait():
        with pytest.raises(ClosedError):
            await client.lock(name, ttl=30).acquire()
        results.append("closed")

    with Client(urls) as other, other.lock(name, ttl=30):
        thread = threading.Thread(target=asyncio.run, args=(wait(),))
        thread.start()
        until(lambda: client._all[0].pending)
        asyncio.run(client.close())
        thread.join(120)
    assert results == ["closed"]


def test_a_lock_stays_in_a_loop_that_is_still_in_use(urls, name):
    client = AsyncClient(urls, node_timeout=2)
    lock, first = client.lock(name, ttl=30), asyncio.new_event_loop()
    assert first.run_until_complete(lock.acquire())

    async def release():
        with pytest.raises(RuntimeError, match="another event loop"):
            await lock.release()
        return await client.lock(name, ttl=30).acquire(timeout=0)

    assert asyncio.run(release()) is False
    first.run_until_complete(lock.release())
    first.close()
    assert asyncio.run(client.lock(name, ttl=30).acquire(timeout=0))


def test_tasks_that_share_a_lock_wait_for_each_other(run, name):
    inside, most, turns = 0, 0, 0

    async def body(client):
        lock = client.lock(name, ttl=30)

        async def work():
            nonlocal inside, most, turns
            for _ in range(5):
                async with lock:
                    inside += 1
                    most = max(most, inside)
                    await anyio.sleep(0)
                    lock.ensure_held()
                    inside -= 1
                    turns += 1

        async with anyio.create_task_group() as group:
            for _ in range(20):
                group.start_soon(work)
        assert not lock._leases and not lock._blocks

    run(body)
    assert (most, turns) == (1, 100)


def test_a_wait_that_nobody_can_end_is_explained(run, name, client, caplog, until_explained):
    caplog.set_level("INFO")

    async def body(mine):
        async with AsyncClient(NOWHERE) as nowhere:
            with until_explained(nowhere):
                await nowhere.lock(name, ttl=30).acquire()
            with pytest.raises(NoQuorumError):
                await nowhere.lock(name, ttl=30).acquire(timeout=0.1)
            assert not nowhere._here().pending
        with client.lock(name, ttl=30), until_explained(mine):
            await mine.lock(name, ttl=30).acquire()

    run(body)
    [nobody, held] = [record for record in caplog.records if record.name == "libredlock"]
    assert nobody.levelname == "WARNING" and "refused" in nobody.getMessage() and f'"{name}"' in nobody.getMessage()
    assert held.levelname == "INFO" and f":{os.getpid()} (2" in held.getMessage()


def test_a_decorated_coroutine_is_skipped_if_another_client_holds_the_lock(run, name, client):
    async def body(mine):
        @mine.locked(name, ttl=30, wait=0, skip=True)
        async def job():
            return "done"

        with client.lock(name, ttl=30):
            assert await job() is None
        assert await job() == "done"

    run(body)


def test_any_task_may_release_a_lock(run, name):
    async def body(client):
        lock = client.lock(name, ttl=30)
        assert await lock.acquire()
        async with anyio.create_task_group() as group:
            group.start_soon(lock.release)
        assert not lock.locked() and await lock.acquire(timeout=0)

    run(body)


def test_a_task_that_lost_the_lock_neither_has_nor_releases_that_of_another(run, name, client):
    async def body(mine):
        lock, lost, next_has_it, first_has_ended = mine.lock(name, ttl=30), anyio.Event(), anyio.Event(), anyio.Event()

        async def first():
            assert await lock.acquire()
            client.unlock(name, lock.token)
            await lock.lost.wait()
            lost.set()
            await next_has_it.wait()
            assert lock.lost.is_set() and not lock.locked()
            with pytest.raises(LockLostError):
                await lock.release()
            first_has_ended.set()

        async with anyio.create_task_group() as group:
            group.start_soon(first)
            await lost.wait()
            async with lock:
                assert not lock.lost.is_set()
                next_has_it.set()
                await first_has_ended.wait()
                lock.ensure_held()

    run(body)


def test_a_cancellation_from_outside_at_the_time_of_a_loss_is_not_swallowed(urls, name):
    async def main():
        async with AsyncClient(urls) as client:

            lock, inside = client.lock(name, ttl=30), asyncio.Event()

            async def work():
                async with lock:
                    inside.set()
                    await asyncio.sleep(50)

            task = asyncio.create_task(work())
            await inside.wait()
            lock._mine().on_lost()
            task.cancel()
            with pytest.raises(asyncio.CancelledError):
                await task

    asyncio.run(main())


def test_a_dead_loop_does_not_keep_a_process(urls, name):
    program = f"""
import asyncio, libredlock
lock = libredlock.AsyncClient({urls[0]!r}).lock({name!r}, ttl=600, auto_extend=True)
assert asyncio.run(lock.acquire())
"""
    ended = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, timeout=120, check=False)
    assert ended.returncode == 0, ended.stderr
    assert ask(urls[0], "exists", name) == "1", "the process has ended while its lock was still held"


@pytest.mark.parametrize("backend", ["asyncio", "trio"])
def test_a_release_is_sent_although_its_caller_is_already_cancelled(urls, name, backend):
    async def work():
        async with AsyncClient(urls[0]) as client:
            locks = [client.lock(f"{name}-{number}", ttl=600) for number in range(2)]
            theirs = RedisPyLock(urls[0], f"{name}-2", timeout=600)
            for lock in (*locks, theirs):
                assert await lock.acquire()
            for release in (locks[0].release, lambda: client.unlock(locks[1].name, locks[1].detach()), theirs.release):
                with anyio.CancelScope() as scope:
                    scope.cancel()
                    await release()
                    # The reply may arrive before the loop has delivered the cancellation.
                    await anyio.lowlevel.checkpoint()
                assert scope.cancelled_caught
            with anyio.fail_after(60):
                while ask(urls[0], "exists", *(f"{name}-{number}" for number in range(3))) != "0":
                    await anyio.sleep(0.01)

    anyio.run(work, backend=backend)
