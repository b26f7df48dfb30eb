"""Several names at once, shared locks, at most K holders, and at most once per interval."""

import asyncio
import contextvars
import itertools
import threading
import time

import pytest
from conftest import ask, until

from libredlock import AsyncClient, Client, InvalidError


@pytest.fixture
def other(urls):
    with Client(urls, node_timeout=2) as made:
        yield made


def test_a_multi_lock_has_one_token_and_is_extended_with_its_list_of_names(client, name):
    names = [f"{name}-{number}" for number in range(3)]
    with client.lock(names, ttl=30) as lock:
        assert lock.name == names and all(client.inspect(one).token == lock.token for one in names)
        client.extend(lock.name, lock.token, 90)
        assert client.inspect(names[2]).remaining > 60


@pytest.mark.parametrize("kind", [{"shared": True}, {"limit": 3}])
def test_a_thread_has_one_place_of_an_object(client, name, kind):
    lock = client.lock(name, ttl=30, wait=60, **kind)
    with lock:
        for timeout in (-1, 0):
            with pytest.raises(RuntimeError, match="second object"):
                lock.acquire(timeout=timeout)
    assert not client.inspect(name).held


def test_any_number_of_threads_and_tasks_share_an_object(client, urls, name):
    lock, count, failures = client.lock(name, ttl=60, shared=True), 120, []
    together = threading.Barrier(count)

    def read():
        try:
            with lock:
                together.wait(60)
                lock.ensure_held()
        except Exception as error:
            failures.append(error)

    threads = [threading.Thread(target=read) for _ in range(count)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(120)

    async def main():
        shared, inside, all_inside = AsyncClient(urls, node_timeout=2).lock(name, ttl=60, shared=True), [], asyncio.Event()

        async def read():
            async with shared:
                inside.append(shared.token)
                if len(inside) == count:
                    all_inside.set()
                await all_inside.wait()

        await asyncio.gather(*(read() for _ in range(count)))
        assert len(set(inside)) == count

    asyncio.run(main())
    assert not failures and not client.inspect(name).held


def test_a_wait_that_is_explained_does_not_use_up_the_interval(client, other, name, caplog, until_explained):
    caplog.set_level("INFO")
    held = client.lock(f"{name}-b")
    assert held.acquire()
    with until_explained(other):
        other.lock([f"{name}-a", f"{name}-b"], ttl=10, min_hold=60, wait=None).acquire()
    held.release()
    [record] = caplog.records
    assert f"{name}-b" in record.getMessage() and "waits for itself" in record.getMessage()
    assert client.lock([f"{name}-a", f"{name}-b"], ttl=10, min_hold=60).acquire(timeout=30)


def test_a_lock_that_was_granted_too_late_does_not_use_up_the_interval(client, other, name, monkeypatch):
    def interrupt(*_):
        raise KeyboardInterrupt

    lock = client.lock(name, ttl=60, min_hold=60, wait=30)
    # A signal may arrive when the lock was just acquired.
    monkeypatch.setattr(lock, "_add", interrupt)
    with pytest.raises(KeyboardInterrupt):
        lock.acquire()
    assert other.lock(name, ttl=60, min_hold=60).acquire(timeout=30)


def test_a_task_that_is_cancelled_when_it_gets_the_lock_does_not_use_up_the_interval(urls, name):
    async def main():
        async with AsyncClient(urls, node_timeout=2) as client:
            await client.wait_ready()
            results = []
            # The task is cancelled before the loop has read the replies, before the task can run again, or after that.
            for turns in itertools.count():
                task = asyncio.create_task(client.lock(f"{name}-{turns}", ttl=60, min_hold=60).acquire(timeout=30))
                for _ in range(turns):
                    await asyncio.sleep(0)
                    time.sleep(0.02)
                task.cancel()
                results += await asyncio.gather(task, return_exceptions=True)
                if results[-1] is True:
                    break
                assert await client.lock(f"{name}-{turns}", ttl=60, min_hold=60).acquire(timeout=30)
            assert turns > 0 and all(isinstance(one, asyncio.CancelledError) for one in results[:-1])

    asyncio.run(main())


def test_a_wrong_limit_or_an_empty_list_is_refused_when_the_object_is_made(client, name):
    for wrong in (0, 129, 2**64):
        with pytest.raises(InvalidError, match="limit is"):
            client.lock(name, ttl=10, limit=wrong)
    with pytest.raises(InvalidError, match="list of names is empty"):
        client.lock([], ttl=10)


def test_event_loops_have_all_kinds(urls, name):
    async def main():
        async with AsyncClient(urls, node_timeout=2) as client:
            pair = [f"{name}-a", f"{name}-b"]
            async with client.lock(pair, ttl=30) as lock:
                await client.extend(lock.name, lock.token, 60)
                assert not await client.lock(pair[1], ttl=30).acquire(timeout=0.1)
            async with client.lock(name, ttl=30, shared=True), client.lock(name, ttl=30, shared=True):
                assert not await client.lock(name, ttl=30).acquire(timeout=0)
            permit = {"ttl": 30, "limit": 2, "min_hold": 60, "wait": 30}
            async with client.lock(name, **permit), client.lock(name, **permit):
                pass
            assert not await client.lock(name, ttl=30, limit=2).acquire(timeout=0)

    asyncio.run(main())


def test_only_the_work_of_an_outer_read_block_passes_a_waiting_writer(urls, name):
    client = Client(urls[0], node_timeout=2)
    writer = threading.Thread(target=client.locked(name)(lambda: None))

    def can_read():
        lock = client.lock(name, shared=True)
        return lock.acquire(blocking=False) and lock.release() is None

    async def read_in_task():
        async with AsyncClient(urls[0], node_timeout=2) as other, other.lock(name, shared=True, wait=0):
            return contextvars.copy_context()

    with client.lock(name, shared=True):
        writer.start()
        until(lambda: ask(urls[0], "exists", f"{name}:redlock-queue:a-writer-waiting") == "1")
        assert can_read() and not contextvars.Context().run(can_read)
        of_task = asyncio.run(read_in_task())
        assert of_task.run(can_read)
        inner = client.lock(name, shared=True, wait=0).__enter__()
    # The nested lock has outlived the outer one, and lets nobody pass.
    assert not can_read() and not of_task.run(can_read)
    inner.__exit__(None, None, None)
    writer.join()
