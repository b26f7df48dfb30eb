"""The read locks in whose blocks the caller runs or was started.

A waiting writer keeps new readers out, and itself waits for those blocks. So a read lock inside them must pass it.
"""

from collections.abc import Iterable
from contextvars import ContextVar
from weakref import ReferenceType, ref

from ._lease import Lease

_reads: ContextVar[tuple[ReferenceType[Lease], ...]] = ContextVar("libredlock.reads", default=())


def _own_reads() -> list[Lease]:
    return [lease for found in _reads.get() if (lease := found()) is not None and not lease.is_over]


def is_reading(keys: Iterable[bytes]) -> bool:
    """Returns whether the caller's blocks read all of these names."""
    return {key for lease in _own_reads() for key in lease.request.keys}.issuperset(keys)


def record_read(lease: Lease) -> None:
    """Records the read lock of a block that the caller enters."""
    # A nested lock lets no other one pass, or a chain of tasks could starve the writer.
    if not lease.request.is_nested:
        _reads.set(tuple(map(ref, (*_own_reads(), lease))))
