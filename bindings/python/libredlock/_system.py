"""What differs between operating systems."""

import signal
import sys
import time
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from asyncio import AbstractEventLoop

__all__ = ["BUNDLED_LIBRARIES", "SYSTEM_LIBRARY", "add_reader", "block_signals", "lease_time", "now"]

if sys.platform == "win32":
    from ._windows import BUNDLED_LIBRARIES, SYSTEM_LIBRARY, add_reader, block_signals, lease_time, now
else:
    #: The name by which the system finds an installed library.
    SYSTEM_LIBRARY = "libredlock.0.dylib" if sys.platform == "darwin" else "libredlock.so.0"
    #: The library in the package's directory. `make wheel` and `pip install` from the sources give it different names.
    BUNDLED_LIBRARIES = ("*.so*", "*.dylib")

    #: The clock of waits, in seconds. Test tools such as freezegun replace time.monotonic(), but not this.
    now: Callable[[], float] = partial(time.clock_gettime, time.CLOCK_MONOTONIC)

    def lease_time() -> float:
        """Returns the time in seconds on a clock that also runs while the machine is suspended, like the TTL of a lock."""
        return time.clock_gettime(getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC_RAW))

    def block_signals() -> Callable[[], object]:
        """Keeps all signals away from this thread. Returns what ends this."""
        before = signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
        return partial(signal.pthread_sigmask, signal.SIG_SETMASK, before)

    def add_reader(loop: AbstractEventLoop, fd: int, call: Callable[[], None]) -> Callable[[], object]:
        """Makes a call in the loop whenever ``fd`` is readable. Returns what ends this."""
        loop.add_reader(fd, call)
        return partial(loop.remove_reader, fd)
