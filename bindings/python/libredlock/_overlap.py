"""Notices when the greenlets of a program need each other to run, although only its sockets are patched.

``import grequests`` patches the sockets of programs that use threads, and whose hub rarely runs. A greenlet that waits in such a
hub can be granted a lock while it is suspended, and then keeps it from a thread for which the main program waits. So calls
block until that would stop the holder, which is when a greenlet waits for a lock that another greenlet holds.
"""

from __future__ import annotations

import sys
import threading
from typing import TYPE_CHECKING, Iterable, List, Optional, Protocol, Tuple
from weakref import ReferenceType, WeakSet, WeakValueDictionary, ref

if TYPE_CHECKING:
    from ._request import Request, Terms


class Held(Protocol):
    """A lease."""

    is_over: bool
    request: Request
    greenlet: Optional[ReferenceType[object]]
    holders: Tuple[WeakSet[Held], ...]


class Overlap:
    """The locks that blocking calls have acquired in the main thread."""

    def __init__(self) -> None:
        #: The leases of each key. They keep their set alive, so it ends with the last of them.
        self._holders: WeakValueDictionary[bytes, WeakSet[Held]] = WeakValueDictionary()
        #: This never changes back, because a greenlet that waits in the hub can get its lock at any time.
        self._was_found = False

    def add(self, keys: Iterable[bytes], lease: Held) -> None:
        """Records a lock that the caller has acquired with a blocking call."""
        caller = _greenlet_in_main_thread()
        if caller is not None:
            lease.greenlet = ref(caller)
            lease.holders = tuple(self._holders.setdefault(key, WeakSet()) for key in keys)
            for holders in lease.holders:
                holders.add(lease)

    def before_wait(self, keys: Iterable[bytes], limit_ms: int, terms: Optional[Terms] = None) -> None:
        """Checks whether the caller is about to wait for another greenlet. ``terms`` are those of the lock that it wants."""
        caller = _greenlet_in_main_thread()
        if caller is None or limit_ms == 0:
            return
        for key in keys:
            held = [lease for lease in self._holders.get(key, ()) if not lease.is_over]
            has_others = any(lease.greenlet is not None and lease.greenlet() is not caller for lease in held)
            if has_others and (terms is None or not _has_room(terms, held)):
                self._was_found = True

    def affects_caller(self) -> bool:
        """Returns whether the caller must let other greenlets run while it waits."""
        return self._was_found and _greenlet_in_main_thread() is not None


def _has_room(terms: Terms, held: List[Held]) -> bool:
    """Returns whether a reader or a permit with these terms fits beside the leases of its key."""
    if terms.is_exclusive or any(lease.request.terms.is_exclusive for lease in held):
        return False
    is_reader = terms.limit == 1
    return is_reader or len(held) < terms.limit


def _greenlet_in_main_thread() -> Optional[object]:
    """Returns the current greenlet, or None in other threads and in programs without greenlets."""
    # Another thread may be in the middle of importing the module.
    getcurrent = getattr(sys.modules.get("greenlet"), "getcurrent", None)
    if getcurrent is None or threading.get_ident() != threading.main_thread().ident:
        return None
    caller: object = getcurrent()
    return caller


overlap = Overlap()
