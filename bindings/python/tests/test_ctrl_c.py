"""Ctrl-C ends every kind of wait, even if another thread receives it, as on Windows."""

import signal
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

import pytest

from libredlock import Client

WAIT = 30


def interrupt(wait: Callable[[], object]) -> None:
    before, begin = signal.signal(signal.SIGINT, signal.default_int_handler), time.monotonic()
    try:
        with pytest.raises(KeyboardInterrupt):
            threading.Timer(0.2, signal.raise_signal, [signal.SIGINT]).start()
            wait()
    finally:
        signal.signal(signal.SIGINT, before)
    assert time.monotonic() - begin < WAIT / 2


def test_it_ends_the_wait_of_a_leader(client: Client, name: str) -> None:
    client.lead(name, lambda term: interrupt(lambda: term.stop.wait(WAIT)))


@pytest.mark.parametrize("kind", ["lock", "rlock"])
def test_it_ends_the_wait_for_another_thread(client: Client, name: str, kind: str) -> None:
    lock = getattr(client, kind)(name, ttl=2 * WAIT)
    with ThreadPoolExecutor(1) as other:
        other.submit(lock.take).result()
        interrupt(lambda: lock.take(WAIT))
        other.submit(lock.release).result()


def test_it_ends_the_wait_for_a_loss(client: Client, name: str) -> None:
    with client.lock(name) as lock:
        interrupt(lambda: lock.lost.wait(WAIT))
