"""Notices when the greenlets of a program need each other to run, although only its sockets are patched.

``import grequests`` patches the sockets of programs that use threads, and whose hub rarely runs. A greenlet that waits in such a
hub can be granted a lock while it is suspended, and then keeps it from a thread for which the main program waits. So calls
block until that would stop the holder, which is when a greenlet waits for a lock that another greenlet holds.
"""

from __future__ import annotations

import sys
import threading
from typing import TYPE_CHECKING, Iterable, Optional, Protocol
from weakref import ReferenceType, WeakSet, WeakValueDictionary, ref

if TYPE_CHECKING:
    from ._request import Request, Terms


class Held(Protocol):
    """A lease."""

    is_over: bool
    request: Request
    greenlet: Optional[ReferenceType[object]]


class Overlap:
    """The locks that blocking calls have acquired in the main thread."""

    def __init__(self) -> None:
        self._leases: WeakValueDictionary[bytes, Held] = WeakValueDictionary()
        self._permits: WeakSet[Held] = WeakSet()
        #: This never changes back, because a greenlet that waits in the hub can get its lock at any time.
        self._was_found = False

    def add(self, keys: Iterable[bytes], lease: Held) -> None:
        """Records a lock that the caller has acquired with a blocking call."""
        caller = _greenlet_in_main_thread()
        if caller is not None:
            lease.greenlet = ref(caller)
            for key in keys:
                self._leases[key] = lease
            if lease.request.terms.limit > 1:
                self._permits.add(lease)

    def before_wait(self, keys: Iterable[bytes], limit_ms: int, terms: Optional[Terms] = None) -> None:
        """Checks whether the caller is about to wait for another greenlet. ``terms`` are those of the lock that it wants."""
        caller = _greenlet_in_main_thread()
        if caller is None or limit_ms == 0:
            return
        for key in keys:
            lease = self._leases.get(key)
            if lease is not None and not lease.is_over and lease.greenlet is not None and lease.greenlet() is not caller:
                self._was_found |= terms is None or not self._has_room(key, terms, lease)

    def _has_room(self, key: bytes, terms: Terms, lease: Held) -> bool:
        """Returns whether a reader or a permit fits beside ``lease``."""
        if terms.is_exclusive or lease.request.terms.is_exclusive:
            return False
        return terms.limit == 1 or sum(not one.is_over and key in one.request.keys for one in self._permits) < terms.limit

    def affects_caller(self) -> bool:
        """Returns whether the caller must let other greenlets run while it waits."""
        return self._was_found and _greenlet_in_main_thread() is not None


def _greenlet_in_main_thread() -> Optional[object]:
    """Returns the current greenlet, or None in other threads and in programs without greenlets."""
    # Another thread may be in the middle of importing the module.
    getcurrent = getattr(sys.modules.get("greenlet"), "getcurrent", None)
    if getcurrent is None or threading.get_ident() != threading.main_thread().ident:
        return None
    caller: object = getcurrent()
    return caller


overlap = Overlap()
