"""What an observer of locks is told."""

import asyncio
import threading
import time

import pytest
from conftest import NOWHERE, in_thread, until
from network import Proxy

from libredlock import AsyncClient, Client, ClosedError, InvalidError, LockLostError, NoQuorumError, Observer


class Recorder(Observer):
    def __init__(self):
        self.told = []

    def acquired(self, name, waited):
        self.told.append(("acquired", name, waited))

    def released(self, name, held):
        self.told.append(("released", name, held))

    def lost(self, name, why):
        self.told.append(("lost", name, why))

    def not_acquired(self, name, waited, why):
        self.told.append(("not_acquired", name, waited, why))


def test_it_is_told_of_locks_and_how_long_they_took(urls, client, name):
    seen = Recorder()
    with Client(urls, node_timeout=2, observer=seen) as watched:
        holder = client.lock(name, ttl=30)
        holder.acquire()
        threading.Thread(target=lambda: (until(lambda: watched._calls.handle.waits), time.sleep(0.25), holder.release())).start()
        with watched.lock([name, "other"], ttl=30):
            time.sleep(0.1)
        assert not watched.lock(name, ttl=30).locked()
    [(first, names, waited), (second, _, held)] = seen.told
    assert (first, second, names) == ("acquired", "released", f"{name}, other") and waited > 0.2 and held >= 0.1


@pytest.mark.parametrize("ttl, told", [(600, "released"), (2, "lost")])
def test_a_cancelled_release_is_a_loss_if_it_comes_after_the_deadline(monkeypatch, name, ttl, told):
    seen, proxy = Recorder(), Proxy(monkeypatch)

    async def work():
        async with AsyncClient(proxy.url, observer=seen) as watched, watched.lock(name, ttl=ttl):
            proxy.pause(60_000)
            time.sleep(2.1)
            raise asyncio.CancelledError

    with pytest.raises(asyncio.CancelledError):
        asyncio.run(work())
    assert [event[0] for event in seen.told] == ["acquired", told]


def test_it_is_told_of_a_loss_while_the_work_goes_on(urls, client, name):
    seen = Recorder()
    with Client(urls, node_timeout=2, observer=seen) as watched:
        lock = watched.lock(name, ttl=1)
        lock.acquire()
        until(lambda: len(seen.told) == 2)
        assert seen.told[1][:2] == ("lost", name)
        with pytest.raises(LockLostError):
            lock.release()

    async def work():
        async with AsyncClient(urls, node_timeout=2, observer=seen) as other:
            async with other.lock(name, ttl=30):
                pass
            with pytest.raises(LockLostError):
                async with other.lock(name, ttl=30, auto_extend=True) as mine:
                    client.unlock(name, mine.token)
                    await asyncio.sleep(120)

    asyncio.run(work())
    assert [told[0] for told in seen.told] == ["acquired", "lost", "acquired", "released", "acquired", "lost"]


def test_it_is_told_of_a_loss_before_the_task_runs(urls, name):
    seen = Recorder()

    async def work():
        async with AsyncClient(urls, node_timeout=2, observer=seen) as watched:
            lock = watched.lock(name, ttl=1)
            task = asyncio.create_task(lock.acquire())
            await asyncio.sleep(0)
            events = watched._here()
            assert events.pending
            while events.pending:
                events.turn()
            time.sleep(1.1)
            events.turn()
            assert await task and lock.lost.is_set()
            assert [told[0] for told in seen.told] == ["acquired", "lost"]

    asyncio.run(work())


def test_one_that_fails_disturbs_no_lock(urls, name, caplog):
    class Broken(Observer):
        def acquired(self, name, waited):
            raise OSError("no collector")

    with Client(urls, node_timeout=2, observer=Broken()) as client, client.lock(name, ttl=30) as lock:
        assert lock.locked()
    assert "no collector" in caplog.text
    with pytest.raises(TypeError, match="must be a libredlock.Observer, not function"):
        Client(urls, observer=lambda: None)


def test_it_is_told_once_of_each_call_that_ends_without_the_lock(urls, name):
    seen = Recorder()

    async def cancelled():
        async with AsyncClient(urls[0], observer=seen) as other:
            with pytest.raises(asyncio.TimeoutError):
                await asyncio.wait_for(other.lock(name).acquire(), 0.1)

    with Client(urls[0], observer=seen, max_ttl=60) as watched, watched.rlock(name) as held:
        assert not watched.lock([name, "other"]).acquire(timeout=0.2)
        assert in_thread(lambda: held.acquire(timeout=0)) is False
        asyncio.run(cancelled())
        with pytest.raises(NoQuorumError):
            Client(NOWHERE, observer=seen).lock(name).acquire(timeout=0)
        with pytest.raises(InvalidError):
            watched.lock(name, ttl=61).acquire()
    with pytest.raises(ClosedError):
        watched.lock(name).acquire()
    waited, turn, cancellation, outage = (told[1:] for told in seen.told if told[0] == "not_acquired")
    assert waited[0] == f"{name}, other" and waited[1] >= 0.19 and "is held" in waited[2]
    assert "another thread" in turn[2] and cancellation[2] == "CancelledError" and "refused" in outage[2]
