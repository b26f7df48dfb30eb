"""Tests of an application without any server::

    from libredlock import testing

    with testing.mode("bypass"):  # or "fail"
        ship_order(42)

In this mode, ``testing.lose("orders/42")`` ends a lock that is held.

With real locks on ``memory://per-process``, call ``testing.reset_memory()`` between tests, and
``testing.advance_memory()`` to let time pass.
"""

import contextlib
import itertools
import threading
import uuid
from collections.abc import Collection, Generator
from typing import Literal
from weakref import WeakValueDictionary

from . import _native as native
from ._arguments import Names, Seconds, as_keys, as_text, milliseconds
from ._errors import LockLostError, NotAcquiredError, checked
from ._handle import Handle
from ._lease import Lease
from ._reports import Inspection, LockHolder
from ._request import Request

_mode: str | None = None
_fences = itertools.count(1)
#: The leases that may be held, the newest one last.
_leases: WeakValueDictionary[int, PretendedLease] = WeakValueDictionary()
_numbers = itertools.count()


@contextlib.contextmanager
def mode(kind: Literal["bypass", "fail"]) -> Generator[None]:
    """Lets all clients of this process ask no server while the block runs.

    :param kind: ``"bypass"``: everybody gets every lock at once. ``"fail"``: nobody gets one, without waiting.
    """
    global _mode
    if kind not in ("bypass", "fail"):
        raise ValueError(f"the mode is 'bypass' or 'fail', not {kind!r}")
    earlier, _mode = _mode, kind
    try:
        yield
    finally:
        _mode = earlier


def is_on() -> bool:
    """Returns whether no server is asked."""
    return _mode is not None


def lose(name: Names) -> None:
    """Ends a lock that is held, as if somebody had deleted its key. In an event loop, this must be called in its thread."""
    held = _holders(as_keys(name))
    if not held:
        raise RuntimeError(
            f"nobody holds the lock {name!r} in the test mode; "
            "to lose a lock in memory, use testing.reset_memory() or client.unlock(name, token)"
        )
    for lease in held:
        lease.on_lost()


def reset_memory(url: str | None = None) -> None:
    """Deletes the locks in the memory of this process, including their minimum hold times and the runs of scheduled jobs.
    It never touches a server.

    A holder loses its lock as if the key had been deleted, and fencing tokens keep growing.

    :param url: the ``memory://per-process`` URL of the only node to empty. By default, all nodes in memory are emptied.
    :raises InvalidError: for any other URL.
    """
    checked(native.lib.redlock_reset_memory, None if url is None else as_text("the URL", url))


def advance_memory(seconds: Seconds, url: str | None = None) -> None:
    """Lets time pass for the locks in the memory of this process, so that the next call of ``once`` gets a new run.

    Minimum hold times pass too, and a holder loses its lock if its TTL passes. The waits of clients are not shortened.

    :param seconds: at most ten years.
    :param url: as for :func:`reset_memory`.
    """
    checked(native.lib.redlock_advance_memory, None if url is None else as_text("the URL", url), milliseconds(seconds))


def _holders(keys: Collection[bytes]) -> list[PretendedLease]:
    """Returns the leases on any of these names, the newest one last."""
    leases = sorted(_leases.items())
    return [lease for _, lease in leases if lease.is_held and not lease.keys.isdisjoint(keys)]


class PretendedLease(Lease):
    """A lease that no server knows. It lasts until it is released."""

    is_pretended = has_events = True
    lost_by = "testing.lose()"

    def __init__(self, handle: Handle, request: Request) -> None:
        super().__init__(handle, request)
        self.keys = frozenset(request.keys)
        self._end, self._woken = threading.Event(), threading.Event()
        self._ttl_ms = request.terms.ttl_ms
        self._token = uuid.uuid4().hex.encode()
        self._fence = next(_fences) if request.terms.is_fenced else 0
        _leases[next(_numbers)] = self

    @property
    def state(self) -> int:
        if not self._end.is_set():
            return native.LEASE_HELD
        return native.LEASE_LOST if self.is_lost else native.LEASE_RELEASED

    @property
    def remaining_ms(self) -> int:
        return self._ttl_ms if self.is_held else 0

    @property
    def token(self) -> bytes:
        return self._token

    @property
    def fence(self) -> int:
        return self._fence

    def wait_lost(self, timeout_ms: int) -> int:
        return native.E_LOST if self._woken.wait(timeout_ms / 1000) else native.OK

    def abandon(self) -> None:
        self._end.set()
        self._woken.set()

    def wake(self, interrupts: bool = True) -> None:
        self._woken.set()
        super().wake(interrupts)

    def detach(self) -> None:
        super().detach()
        self.abandon()

    def on_lost(self) -> None:
        self.is_lost = True
        self._end.set()
        super().on_lost()

    def why_lost(self) -> LockLostError:
        return LockLostError(f"lock lost by {self.lost_by}" if self.is_lost else "lock lost: the client is closed")

    def check(self) -> None:
        """Fails if the lock is lost, like every call for it."""
        if self.is_lost:
            raise self.why_lost()

    def unlock(self) -> None:
        """Releases the lock."""
        self.check()
        self.abandon()


def pretend(handle: Handle, request: Request) -> PretendedLease:
    """Acquires a lock without a server. What a server would never get to see is refused as always."""
    handle.check(request)
    if _mode == "fail":
        raise NotAcquiredError('not acquired: testing.mode("fail")')
    return PretendedLease(handle, request)


def remove_holders(key: bytes) -> int:
    """Does a forced unlock without a server. Returns the number of removed holders."""
    held = _holders([key])
    for lease in held:
        lease.lost_by = "force_unlock()"
        lease.on_lost()
    return len(held)


def inspection(key: bytes) -> Inspection:
    """Returns what a client sees without a server."""
    found = _holders([key])
    if not found:
        return Inspection(held=_mode == "fail", token=None, remaining=None, node_count_held=0, nodes=[])
    holders = [LockHolder(one.token, None, one.remaining_ms / 1000, 0) for one in found]
    return Inspection(True, holders[-1].token, holders[-1].remaining, 0, nodes=[], holders=holders)
