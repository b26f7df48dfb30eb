"""Logs a block that outlives its lock because its client was closed.

The library cannot do that: a closed handle reports nothing new, and it does not know whether a block is still running.
"""

from __future__ import annotations

import os

from ._errors import log
from ._lease import Lease
from ._system import lease_time
from ._watch import watcher


class Expiry:
    """The end of a lock that is no longer extended, while a block runs under it."""

    def __init__(self, lease: Lease) -> None:
        self._pid, self._until = os.getpid(), lease_time() + lease.remaining_ms / 1000
        #: Empty once the block has ended or the loss has been logged. Only one thread can take the lease out.
        self._watched = [lease]

    def look(self) -> bool:
        """Logs the loss if the time has come. Returns whether another look is needed."""
        for lease in self._watched.copy():
            if lease.is_over or self._pid != os.getpid():
                return False
            # An extension may have been on its way at the time of the close.
            if lease_time() < self._until or lease.remaining_ms > 0:
                return True
            if self._take() and lease.handle.admits_warning(b"locks were lost"):
                log.warning("the lock %r is lost: it expired after the close, while its block was running", lease.request.name)
        return False

    def end(self) -> None:
        """Takes a last look, because the block has ended."""
        self.look()
        self._take()
        watcher.remove(self)

    def _take(self) -> bool:
        try:
            self._watched.pop()
        except IndexError:
            return False
        return True


def watch_expiry(lease: Lease) -> None:
    """Has it logged if the block under this lease outlives it."""
    block = lease.block
    if block is not None and not lease.is_pretended and lease.is_held:
        block.expiry = Expiry(lease)
        watcher.add(block.expiry)
