"""What is different on Windows. ``_system`` describes the names that exist on every system."""

import contextlib
import math
import select
import socket
import threading
import time
from collections.abc import Callable
from functools import partial
from queue import SimpleQueue
from typing import TYPE_CHECKING
from weakref import finalize, ref

if TYPE_CHECKING:
    from asyncio import AbstractEventLoop

SYSTEM_LIBRARY = "redlock.dll"
BUNDLED_LIBRARIES = ("*.dll", "*.pyd")

#: The performance counter, which also runs while the machine sleeps.
now: Callable[[], float] = partial(time.perf_counter)
lease_time = now


def block_signals() -> Callable[[], object]:
    """Has no effect, because no signal interrupts a call."""
    return lambda: None


def add_reader(loop: AbstractEventLoop, fd: int, call: Callable[[], None]) -> Callable[[], object]:
    try:
        loop.add_reader(fd, call)
    except NotImplementedError:
        return ThreadReader(loop, fd, call).remove
    return partial(loop.remove_reader, fd)


class ThreadReader:
    """Replaces ``add_reader``, which the default event loop lacks, with a thread that waits for the socket.

    As with ``add_reader``, only the loop refers to the function, so closing the loop frees it. That also ends the thread.
    """

    def __init__(self, loop: AbstractEventLoop, fd: int, call: Callable[[], None]) -> None:
        self._loop, self._call = ref(loop), ref(call)
        #: Tells the thread, after each call, whether to wait again. Unlike an event, it is safe in a finalizer.
        self._goes_on: SimpleQueue[bool] = SimpleQueue()
        # Closing one end interrupts the thread's wait.
        self._stopper, stopped = socket.socketpair()
        self._stop = finalize(call, self._end_thread)
        threading.Thread(target=self._watch, args=(fd, stopped), name="redlock", daemon=True).start()
        self._timer = ref(loop.call_at(math.inf, call))

    def remove(self) -> None:
        self._stop()
        if (timer := self._timer()) is not None:
            timer.cancel()

    def _end_thread(self) -> None:
        self._stopper.close()
        self._goes_on.put(False)

    def _watch(self, fd: int, stopped: socket.socket) -> None:
        # The descriptor is closed soon after `remove`, and the loop may be closed at any time.
        with stopped, contextlib.suppress(OSError, RuntimeError):
            while select.select([fd, stopped.fileno()], [], [])[0] == [fd]:
                if not (self._schedule() and self._goes_on.get()):
                    return

    def _schedule(self) -> bool:
        loop = self._loop()
        if loop is not None:
            loop.call_soon_threadsafe(self._run)
        return loop is not None

    def _run(self) -> None:
        try:
            if self._stop.alive and (call := self._call()) is not None:
                call()
        finally:
            self._goes_on.put(True)
