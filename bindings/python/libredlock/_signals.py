"""Keeps signals away from the package's long-lived threads.

A program that calls ``sigwait`` blocks its signals in all of its own threads. If one of ours accepted them, SIGTERM would end
the process at once.
"""

import os
import threading
from _thread import get_native_id
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from ._system import block_signals


class _Thread(threading.local):
    #: Restores the thread's original signal mask, while this module has replaced it.
    unblock: Callable[[], object] | None = None


_this_thread = _Thread()


def without_signals(run: Callable[[], None]) -> Callable[[], None]:
    """Returns the function for a thread that the caller is about to start."""
    pid, starter = os.getpid(), get_native_id()

    def run_in_new_thread() -> None:
        # gevent and eventlet may start a greenlet instead, which shares its mask with the application. Only a greenlet can
        # begin in a forked child, where its thread has a new ID.
        if os.getpid() == pid and get_native_id() != starter:
            _this_thread.unblock = block_signals()
        run()

    return run_in_new_thread


@contextmanager
def usual_signals() -> Iterator[None]:
    """Suspends :func:`without_signals` for the application's code, which may raise a signal, or start a thread or a process that
    inherits the mask. In other threads, this does nothing."""
    unblock, _this_thread.unblock = _this_thread.unblock, None
    if unblock is None:
        yield
        return
    try:
        unblock()
        yield
    finally:
        _this_thread.unblock = block_signals()
