"""Notices when the greenlets of a program need each other to run, although only its sockets are patched.

``import grequests`` patches the sockets of programs that use threads, and whose hub rarely runs. A greenlet that waits in such a
hub can be granted a lock while it is suspended, and then keeps it from a thread for which the main program waits. So calls
block for as long as that is safe, which is until a greenlet makes one while another greenlet holds a lock.
"""

from __future__ import annotations

import sys
import threading
from typing import Optional, Protocol, Set
from weakref import ReferenceType, ref


class Held(Protocol):
    """A lease."""

    is_over: bool


class Overlap:
    """The locks that blocking calls have acquired in the main thread."""

    def __init__(self) -> None:
        #: The greenlet that has acquired a lock last. Until an overlap is found, it is the only one that holds any.
        self._holder: Optional[ReferenceType[object]] = None
        self._leases: Set[ReferenceType[Held]] = set()
        self._was_found = False

    def add(self, lease: Held) -> None:
        """Records a lock that the caller has acquired with a blocking call."""
        caller = _greenlet_in_main_thread()
        if caller is not None:
            self._holder = ref(caller)
            self._leases.add(ref(lease, self._leases.discard))

    def affects_caller(self) -> bool:
        """Returns whether the caller must let other greenlets run while it waits."""
        caller = _greenlet_in_main_thread()
        if caller is None:
            return False
        # The answer never changes back, because a greenlet that waits in the hub can get its lock at any time.
        if not self._was_found and self._holder is not None and self._holder() is not caller:
            leases = (found() for found in self._leases.copy())
            self._was_found = any(lease is not None and not lease.is_over for lease in leases)
            self._leases.clear()
        return self._was_found


def _greenlet_in_main_thread() -> Optional[object]:
    """Returns the current greenlet, or None in other threads and in programs without greenlets."""
    # Another thread may be in the middle of importing the module.
    getcurrent = getattr(sys.modules.get("greenlet"), "getcurrent", None)
    if getcurrent is None or threading.get_ident() != threading.main_thread().ident:
        return None
    caller: object = getcurrent()
    return caller


overlap = Overlap()
