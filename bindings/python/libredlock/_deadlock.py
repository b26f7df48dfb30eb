"""Callers that wait for a lock which they hold themselves.

The library cannot notice that, because it knows neither the threads and tasks nor the other clients of the process.
"""


from . import _native as native
from ._block import this_thread
from ._closing import leases_of
from ._errors import log
from ._handle import Handle, all_handles
from ._lease import Lease
from ._request import Request


def is_endless_wait(handle: Handle, wanted: Request, limit_ms: int) -> bool:
    """Returns whether a wait would block its thread for good, and with it the lock's holder.

    Only a failed attempt confirms that, because the holder may not know yet that its key was deleted.
    """
    # The caller's own block is among these, but has no lease yet.
    leases = [lease for block in this_thread.blocks.copy() if (lease := block.lease) is not None]
    if limit_ms >= 0 or not leases:
        return False
    retries = wanted.terms.retries
    if handle.limits_retries if retries is None else retries != native.NO_LIMIT:
        return False

    for key in wanted.keys:
        held = [lease for lease in leases if key in lease.request.keys and lease.handle.place == handle.place]
        if _excludes([lease for lease in held if _is_endless(lease)], wanted):
            return True
    return False


def warn_of_deadlocks(handle: Handle) -> set[bytes]:
    """Warns of the callers that wait for their own lock, through any client. Returns the names of those locks.

    Such a wait can still end, by a timeout, a cancellation or a release in another thread.
    """
    waits, place = handle.waits.copy(), handle.place
    held: dict[tuple[object, bytes], list[Lease]] = {}
    for lease in (lease for one in all_handles() if one.place == place for lease in leases_of(one)):
        if lease.owner in waits and lease.is_held_by(lease.owner):
            for key in lease.request.keys:
                held.setdefault((lease.owner, key), []).append(lease)

    deadlocked: set[bytes] = set()
    for (owner, key), leases in held.items():
        wanted, first = waits[owner][0], leases[0]
        if key not in wanted.keys or not _excludes(leases, wanted):
            continue
        deadlocked.add(key)
        warned_of, first.blocked_request = first.blocked_request, wanted
        if warned_of is not wanted and handle.admits_warning(b"calls were waiting for their own lock"):
            log.warning("waiting for the lock %r, which the same thread or task holds: it waits for itself", wanted.name)
    return deadlocked


def _is_endless(lease: Lease) -> bool:
    return lease.request.terms.is_endless and not lease.is_over and not lease.is_pretended and lease.is_held


def _excludes(leases: list[Lease], wanted: Request) -> bool:
    """Returns whether these leases on one name are enough to keep a request out."""
    if not leases:
        return False
    # Readers do not exclude each other, and any other holder of a semaphore can still free a permit.
    return wanted.terms.is_exclusive or leases[0].request.terms.is_exclusive or len(leases) >= wanted.terms.limit > 1
