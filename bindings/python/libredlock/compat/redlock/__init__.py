"""The interface of the package redlock 1.2.0 on libredlock: ``from libredlock.compat.redlock import RedLock``.

Its locks and those of the original package exclude each other on the same servers. There are these differences: a
minority of dead or hung nodes does not delay calls; waiting for a busy lock takes at most ``(retry_times - 1) *
retry_delay`` and ends as soon as the lock is free; libredlock's node timeout applies unless ``socket_timeout`` is set,
and connecting may take up to two seconds unless ``socket_connect_timeout`` is set; a failure of the nodes is also
a ``RedLockError``, which ``with`` logs; a re-entrant lock whose TTL has expired must be acquired again instead of being
treated as held.
"""

from .lock import (
    CLOCK_DRIFT_FACTOR,
    DEFAULT_RETRY_DELAY,
    DEFAULT_RETRY_TIMES,
    DEFAULT_TTL,
    RedLock,
    RedLockError,
    RedLockFactory,
    ReentrantRedLock,
)

#: The version of the interface.
__VERSION__ = "1.2.0"

__all__ = [
    "CLOCK_DRIFT_FACTOR",
    "DEFAULT_RETRY_DELAY",
    "DEFAULT_RETRY_TIMES",
    "DEFAULT_TTL",
    "RedLock",
    "RedLockError",
    "RedLockFactory",
    "ReentrantRedLock",
]
