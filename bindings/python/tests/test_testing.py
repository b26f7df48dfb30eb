"""Tests of an application: the programs of docs/testing-your-application.md, and the mode without any server."""

import asyncio
import re
import subprocess
import threading

import pytest
from conftest import NOWHERE, ROOT

from libredlock import AsyncClient, Client, LockLostError, NoQuorumError, NotAcquiredError, testing
from libredlock.compat.redis_py import Lock

PAGE = ROOT / "docs" / "testing-your-application.md"
client, async_client = Client(NOWHERE), AsyncClient(NOWHERE)
lock = client.lock("global", ttl=10, fence=True, auto_extend=True)


def programs():
    return re.findall(r"```python\n(.*?)```", PAGE.read_text(), re.DOTALL)


def test_locks_on_the_tcp_server_of_fakeredis_exclude_each_other(python):
    program = """
import threading
from fakeredis import TcpFakeServer
from libredlock import Client

server = TcpFakeServer(("127.0.0.1", 0))
server.daemon_threads = True
threading.Thread(target=server.serve_forever, daemon=True).start()
client = Client(f"redis://127.0.0.1:{server.server_address[1]}", node_timeout=2)

with client.lock("orders/42", ttl=10):
    assert not client.lock("orders/42", ttl=10).acquire(blocking=False)
    assert client.inspect("orders/42").held
"""
    run = subprocess.run([python, "-c", program], capture_output=True, text=True, timeout=300)
    assert (run.returncode, run.stdout, run.stderr) == (0, "", "")


def test_the_tests_of_the_page_pass_in_memory(tmp_path):
    fixture, first, second = [one for one in programs() if "memory" in one]
    (tmp_path / "test_page_in_memory.py").write_text(fixture + first + second)
    assert pytest.main(["-q", "-p", "no:cacheprovider", str(tmp_path)]) == 0


def test_everybody_gets_every_lock():
    with testing.mode("bypass"):
        client.wait_ready()
        with lock, client.lock("global", ttl=10) as other:
            assert lock.locked() and other.locked() and lock.token != other.token and len(lock.token) == 32
            assert lock.remaining == 10 and lock.fence and other.fence is None
            lock.extend(20)
            assert not lock.lost.wait(0.05)
            client.extend("global", lock.token, 20)
            client.unlock("global", lock.token)
        assert not lock.locked() and not client.inspect("global").held
        with client.lock(["a", "b"], ttl=10) as pair:
            assert client.inspect("b").held and client.inspect("b").token == pair.token
        with client.rlock("global", ttl=10) as again, again:
            pass
        assert client.locked("global", ttl=10)(lambda: 1)() == 1
        for kind in ({"min_hold": 60, "wait": 0}, {"shared": True}, {"limit": 2}):
            with client.lock(["a", "b"], ttl=10), client.lock("a", ttl=10, **kind):
                pass
        with Lock(NOWHERE, "global", timeout=10) as theirs:
            assert theirs.owned() and theirs.locked()
        assert not theirs.locked() and theirs.acquire(token="mine")
        theirs.release()


def test_nobody_gets_a_lock():
    with testing.mode("fail"):
        assert not lock.acquire() and client.inspect("global").held
        with pytest.raises(NotAcquiredError):
            with lock:
                pass
        assert client.locked("global", ttl=10, skip=True)(lambda: 1)() is None


def test_a_lock_is_lost_on_demand():
    with testing.mode("bypass"):
        with pytest.raises(LockLostError, match="testing.lose"):
            with lock, client.lock("other", ttl=10) as other:
                testing.lose("global")
                assert lock.lost.wait(1) and not lock.locked() and other.locked()
                with pytest.raises(LockLostError, match="lost by testing.lose"):
                    lock.ensure_held()
                with pytest.raises(LockLostError):
                    lock.extend()
        with pytest.raises(RuntimeError, match="nobody holds the lock 'global'"):
            testing.lose("global")
        terms = []

        def lead(term):
            terms.append(term)
            if len(terms) == 1:
                testing.lose("scheduler")
                assert term.stop.wait(120)

        client.lead("scheduler", lead)
        assert len(terms) == 2


def test_an_event_loop_ends_what_a_lost_lock_protects():
    async def work():
        held = async_client.lock("global", ttl=10)
        with pytest.raises(LockLostError):
            async with held:
                testing.lose("global")
                assert held.lost.is_set()
                await asyncio.sleep(120)
        async with held:
            assert not held.lost.is_set()

    with testing.mode("bypass"):
        asyncio.run(work())


def test_the_mode_ends_with_its_block_and_concerns_all_threads():
    seen = []
    with testing.mode("fail"):
        with testing.mode("bypass"):
            thread = threading.Thread(target=lambda: seen.append(lock.acquire(timeout=0)))
            thread.start()
            thread.join()
            lock.release()
        assert not lock.acquire()
    assert seen == [True]
    with pytest.raises(NoQuorumError):
        lock.acquire(timeout=0)
    with pytest.raises(ValueError, match="'bypass' or 'fail'"):
        with testing.mode("off"):
            pass


def test_event_loops_have_the_mode_too():
    async def work():
        await async_client.wait_ready()
        shared = async_client.lock("global", ttl=10)
        async with shared:
            await shared.extend()
            assert shared.locked() and not shared.lost.is_set()
            await async_client.unlock("global", shared.token)
        assert not (await async_client.inspect("global")).held and not shared.locked()
        with testing.mode("fail"):
            assert not await shared.acquire()

    with testing.mode("bypass"):
        asyncio.run(work())


def test_a_leader_does_not_slow_down_the_mock_clock_of_trio() -> None:
    import trio.testing

    class Steps(trio.abc.Instrument):
        count = 0

        def before_task_step(self, task: object) -> None:
            self.count += 1

    async def work_for_an_hour(_: object) -> None:
        await trio.sleep(3600)

    steps, clock = Steps(), trio.testing.MockClock(autojump_threshold=0)
    with testing.mode("bypass"):
        trio.run(AsyncClient(NOWHERE).lead, "scheduler", work_for_an_hour, clock=clock, instruments=[steps])
    assert steps.count < 1000

    steps, clock = Steps(), trio.testing.MockClock(autojump_threshold=0)
    trio.run(AsyncClient("memory://per-process").lead, "scheduler", work_for_an_hour, clock=clock, instruments=[steps])
    assert steps.count < 1000
