"""One lock: blocks, waits, extensions, loss and release, on real servers."""

import asyncio
import os
import re
import signal
import socket
import subprocess
import sys
import threading
import time

import pytest
from conftest import in_thread, servers, until, waits

from libredlock import AsyncClient, Client, InvalidError, LockLostError, NoQuorumError, NotAcquiredError
from libredlock._lease import Lease


def test_a_block_holds_the_lock_and_releases_it(client, name):
    with client.lock(name, ttl=30) as lock:
        assert lock.locked() and 25 < lock.remaining <= 30 and lock.fence is None
        assert lock.token[32:].decode() == f"@{socket.gethostname()}:{os.getpid()}"
        assert not client.lock(name, ttl=30).acquire(blocking=False)
        seen = client.inspect(name)
        assert seen.held and seen.token == lock.token and seen.node_count_held >= 3 and len(seen.nodes) == 5
    assert not lock.locked() and lock.remaining == 0
    assert not client.inspect(name).held
    assert client.lock(name, ttl=30).acquire(blocking=False)


@pytest.mark.parametrize("kind", ["lock", "rlock"])
def test_a_lock_waits_as_long_as_its_wait_says(client, name, kind):
    with client.lock(name, ttl=30):
        lock = getattr(client, kind)(name, ttl=30, wait=0.05)
        assert not lock.acquire() and not lock.acquire(timeout=None)
        with pytest.raises(NotAcquiredError):
            lock.take()


def test_a_lock_shows_its_name_and_state_and_not_its_token(client, name):
    lock = client.lock(name, ttl=30)
    assert repr(lock) == f"<Lock {name!r} not held>"
    with lock:
        assert re.fullmatch(f"<Lock {name!r} held for [0-9.]+ s>", repr(lock))


def test_a_free_lock_whose_ttl_is_too_short_is_an_error(client, urls, name):
    for attempt in (
        lambda: client.lock(name, ttl=0.001).acquire(blocking=False),
        lambda: client.locked(name, ttl=0.001, wait=0, skip=True)(pytest.fail)(),
        lambda: asyncio.run(AsyncClient(urls, node_timeout=2).lock(name, ttl=0.001).acquire(timeout=0)),
    ):
        with pytest.raises(NoQuorumError, match="too late for a ttl of 1 ms"):
            attempt()


def test_a_lock_that_was_never_acquired_is_not_called_lost(client, name):
    lock = client.lock(name, ttl=30)
    for call in (lock.ensure_held, lock.extend):
        with pytest.raises(LockLostError, match=f"^the lock {name!r} is not held$"):
            call()


def test_the_arguments_of_a_function_name_its_lock(client, urls, name):
    other = Client(urls, node_timeout=2)

    def order(number: int, part: str = "a") -> str:
        return f"{name}-{number}-{part}"

    @client.locked(order, ttl=30)
    def ship(user: str, number: int, part: str = "a") -> bool:
        return other.inspect(f"{name}-{number}-{part}").held and not other.inspect(name).held

    @AsyncClient(urls, node_timeout=2).locked(lambda number: [name, f"{name}-{number}"], ttl=30)
    async def ship_later(number: int) -> bool:
        return other.inspect(f"{name}-{number}").held

    assert ship("x", 1) and ship("x", part="b", number=2) and asyncio.run(ship_later(3))
    with pytest.raises(TypeError, match="has no parameter 'id'"):
        client.locked(lambda id: f"order/{id}", ttl=10)(ship)
    with pytest.raises(TypeError):
        ship("x")
    with pytest.raises(InvalidError):
        client.locked(lambda id: id, ttl=-1)


def test_retries_end_a_wait_without_a_time_limit(client, urls, name):
    with client.lock(name, ttl=60):
        for options, retries in (({}, 3), ({"retry_count": 3}, None)):
            with Client(urls, wake=0, queue=0, retry_delay=0.4, retry_jitter=0, **options) as other:
                assert in_thread(other.lock(name, ttl=60, retries=retries).acquire) is False


def test_nothing_of_one_request_is_left_in_the_next_one(client, name):
    with client.lock([name, f"{name}-2"], ttl=30):
        pass
    own = client.lock(name, ttl=30)
    own.set_token(b"mine")
    with own:
        assert own.token == b"mine" and not client.inspect(f"{name}-2").held
        assert not client.lock(name, ttl=30).acquire(blocking=False)
    with client.lock(name, ttl=30) as lock:
        assert lock.token != b"mine" and not client.inspect(f"{name}-2").held


def test_fencing_tokens_grow(client, name):
    seen = []
    for _ in range(5):
        with client.lock(name, ttl=30, fence=True) as lock:
            seen.append(lock.fence)
    assert seen == sorted(set(seen))


def test_tokens_extend_and_release_and_wrong_ones_do_not(client, name):
    with client.lock(name, ttl=5) as lock:
        client.extend(name, lock.token, 60)
        assert client.inspect(name).remaining > 30
        for wrong in (client.unlock, lambda name, token: client.extend(name, token, 60)):
            with pytest.raises(LockLostError):
                wrong(name, b"another's")
        lock.extend(90)
        assert lock.remaining > 60


def test_what_is_lost_is_told_unless_the_body_failed_itself(client, name):
    with pytest.raises(LockLostError):
        with client.lock(name, ttl=30) as lock:
            client.unlock(name, lock.token)
            # Now another client holds it.
            client.lock(name, ttl=30).acquire(blocking=False)
    with pytest.raises(ZeroDivisionError):
        with client.lock(name + "b", ttl=30) as lock:
            client.unlock(name + "b", lock.token)
            raise ZeroDivisionError


def test_the_loss_is_an_event(client, name):
    with client.lock(name, ttl=30, auto_extend=True) as lock:
        assert not lock.lost.is_set() and not lock.lost.wait(timeout=0.1)
        threading.Timer(0.2, client.unlock, (name, lock.token)).start()
        assert lock.lost.wait(timeout=120) and lock.lost.is_set()
        with pytest.raises(LockLostError):
            lock.release()
        assert lock.acquire(timeout=120)


def test_a_release_is_not_a_loss(client, name):
    seen = []
    with client.lock(name, ttl=60) as lock:
        thread = threading.Thread(target=lambda: seen.append(lock.lost.wait()))
        thread.start()
        until(lambda: waits(thread, Lease.wait_lost))
    thread.join(120)
    assert seen == [False]


@pytest.mark.parametrize("kind", ["lock", "rlock"])
def test_a_lock_that_was_released_in_its_block_does_not_hide_the_exception_of_the_block(client, urls, name, kind):
    with pytest.raises(ZeroDivisionError):
        with getattr(client, kind)(name, ttl=30) as lock:
            lock.release()
            raise ZeroDivisionError

    async def task():
        async with AsyncClient(urls, node_timeout=2).lock(name, ttl=30) as lock:
            await lock.release()
            raise ZeroDivisionError

    with pytest.raises(ZeroDivisionError):
        asyncio.run(task())


@pytest.mark.parametrize("kind", ["lock", "rlock"])
def test_a_block_that_ended_normally_does_not_fail_because_its_release_is_unconfirmed(name, kind):
    with servers(3) as (urls, pids), Client(urls, node_timeout=2) as client:
        with getattr(client, kind)(name, ttl=30):
            for pid in pids[:2]:
                os.kill(pid, signal.SIGKILL)
        lock = client.lock(name, ttl=30)
        with pytest.raises(NoQuorumError):
            lock.acquire(timeout=0)


def test_a_lock_without_a_reference_is_held_until_the_process_ends(client, urls, name):
    program = f"""
import gc, sys
from libredlock import Client
if Client({urls!r}).lock({name!r}, ttl=3, auto_extend=True).acquire(blocking=False):
    gc.collect()
    print("at work", flush=True)
    sys.stdin.readline()
"""
    command = [sys.executable, "-c", program]
    pipe = subprocess.PIPE
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=pipe, text=True) as first:
        assert first.stdout.readline() == "at work\n"
        time.sleep(3.2)
        assert subprocess.run(command, input="", capture_output=True, text=True, timeout=300).stdout == ""
        _, said = first.communicate("\n", timeout=300)
    assert said.startswith(f"the lock {name!r} is held, but its object is gone") and said.count("\n") == 1
    assert client.lock(name, ttl=30).acquire(timeout=120)


def test_locks_that_the_garbage_collector_finds_are_held_too(urls, name):
    program = f"""
import gc, time
from libredlock import Client

def forget(name):
    lock = Client({urls!r}, node_timeout=2).lock(name, ttl=3, auto_extend=True)
    lock.cycle = lock
    assert lock.acquire()

names = [{name!r}, {name!r} + "-2"]
for one in names:
    forget(one)
    gc.collect()
time.sleep(3.2)
print([Client({urls!r}, node_timeout=2).inspect(one).held for one in names])
"""
    run = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, timeout=300)
    assert (run.returncode, run.stdout) == (0, "[True, True]\n"), run.stderr


def test_max_hold_ends_a_lock_without_a_reference(client, name):
    assert client.lock(name, ttl=0.3, auto_extend=True, max_hold=0.6).acquire()
    assert client.lock(name, ttl=30).acquire(timeout=120)


def test_no_warning_about_a_lock_that_cannot_extend_itself(client, urls, name, caplog):
    assert client.lock(name, ttl=30).acquire(blocking=False)
    with Client(urls) as other:
        lock = other.lock(name + "b", ttl=30, auto_extend=True)
        assert lock.acquire(blocking=False)
    del lock
    assert not caplog.records


def test_a_decorated_function_is_skipped_if_another_client_holds_the_lock(client, name):
    @client.locked(name, ttl=30, wait=0, skip=True)
    def job():
        return "done"

    @client.locked(name, ttl=30, wait=0, skip=True)
    def refused():
        raise NotAcquiredError("of the body")

    with client.lock(name, ttl=30):
        assert job() is None
    assert job() == "done"
    with pytest.raises(NotAcquiredError, match="of the body"):
        refused()


def test_functions_that_run_after_their_call_are_not_decorated(client, name):
    async def coroutine():
        pass

    def generator():
        yield

    for function in (coroutine, generator, threading.Thread):
        with pytest.raises(TypeError, match="returns before its body has run"):
            client.locked(name, ttl=30)(function)


def test_thousands_of_leases_leave_nothing(client, name):
    before = len(os.listdir("/proc/self/fd"))
    for _ in range(2_000):
        lock = client.lock(name, ttl=30)
        assert lock.acquire(timeout=120)
        lock.release()
    assert client.stats()["acquired"] >= 2_000
    # The library keeps a few descriptors for calls that wait.
    assert len(os.listdir("/proc/self/fd")) < before + 10
