"""Locks that the thread holding them can acquire again."""

import itertools
import threading
import time

import pytest

from libredlock import Client, ClosedError, LockLostError, NotAcquiredError


def test_an_rlock_counts_and_belongs_to_its_thread(client, name):
    lock = client.rlock(name, ttl=30)
    with lock, lock:
        assert client.inspect(name).held
        others = []
        thread = threading.Thread(target=lambda: others.append(lock.acquire(blocking=False)))
        thread.start()
        thread.join()
        assert others == [False]
    assert not client.inspect(name).held
    with pytest.raises(RuntimeError):
        lock.release()


def test_an_rlock_that_was_lost_is_not_taken_again(client, name):
    lock = client.rlock(name, ttl=0.3)
    lock.acquire()
    time.sleep(0.4)
    with pytest.raises(LockLostError):
        lock.acquire()


def test_an_rlock_waits_as_long_as_it_was_told(client, urls, name):
    with Client(urls) as other, client.lock(name, ttl=60):
        begun = time.monotonic()
        with pytest.raises(NotAcquiredError):
            with other.rlock(name, ttl=60, wait=0.1):
                pass
        assert time.monotonic() - begun < 50


def test_only_the_thread_that_holds_an_rlock_releases_it(client, name):
    lock, errors = client.rlock(name, ttl=30), []

    def release():
        try:
            lock.release()
        except RuntimeError as error:
            errors.append(error)

    with lock:
        thread = threading.Thread(target=release)
        thread.start()
        thread.join()
        assert len(errors) == 1 and client.inspect(name).held
    assert not client.inspect(name).held


def test_an_exception_of_the_body_is_not_replaced(client, name):
    lock = client.rlock(name, ttl=30)
    with pytest.raises(ZeroDivisionError):
        with lock:
            client.unlock(name, lock.lock.token)
            raise ZeroDivisionError


def test_it_is_extended_and_says_whether_it_is_held(client, name):
    lock = client.rlock(name, ttl=10)
    assert not lock.locked()
    with lock, lock:
        lock.extend(60)
        assert lock.locked() and lock.lock.remaining > 30
    assert not lock.locked()


def paused_in(lock):
    """Returns a generator that is inside a block of the lock."""

    def work():
        with lock:
            yield

    generator = work()
    next(generator)
    return generator


@pytest.mark.parametrize("order", list(itertools.permutations(range(3))))
def test_an_rlock_is_held_until_its_last_block_ends_in_any_order(client, name, order):
    lock = client.rlock(name, ttl=600)
    blocks = [paused_in(lock) for _ in order]
    for number in order:
        assert lock.locked() and client.inspect(name).held
        next(blocks[number], None)
    assert not lock.locked() and not client.inspect(name).held


def test_a_block_that_outlives_the_first_one_reports_a_loss(client, name):
    lock = client.rlock(name, ttl=600)
    with lock:
        inner = paused_in(lock)
    client.unlock(name, lock.lock.token)
    with pytest.raises(LockLostError):
        next(inner)


@pytest.mark.parametrize("ended_before", range(3))
def test_a_close_leaves_the_lock_to_a_block_that_outlives_the_first_one(client, urls, name, ended_before):
    closing = Client(urls, node_timeout=2, connect_timeout=5)
    lock = closing.rlock(name, ttl=600)
    blocks = [paused_in(lock) for _ in range(3)]
    for block in blocks[:ended_before]:
        next(block, None)
    closing.close(release=True, timeout=60)
    for block in blocks[ended_before:-1]:
        next(block, None)
    assert client.inspect(name).held and not lock.locked()
    with pytest.raises(ClosedError):
        next(blocks[-1])
    assert not client.inspect(name).held
