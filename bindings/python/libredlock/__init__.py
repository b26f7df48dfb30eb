"""Distributed locks on one or several Redis or Valkey servers, with libredlock::

    client = Client()
    with client.lock("orders/42"):
        ship_order(42)

This waits for the lock, extends it while the block runs, and releases it at the end. Times are given in seconds, as numbers or
as ``timedelta``. One :class:`Client` per process is enough for any number of locks and threads.
"""

# ruff: noqa: E402
from ._imports import keep_eager as _keep_eager

_keep_eager()

from ._aio import AsyncClient
from ._aio_lock import AsyncLock
from ._client import Client
from ._credentials import Credentials
from ._errors import (
    CancelledError,
    ClosedError,
    ConfigError,
    ForkedError,
    InternalError,
    InvalidError,
    LockLostError,
    NodeOutcome,
    NoQuorumError,
    NotAcquiredError,
    Outcome,
    RedlockError,
    RunFailedError,
    RunMissedError,
    UnknownOutcomeError,
)
from ._lead import Term
from ._lock import Lock, RLock
from ._native import version
from ._observer import Observer
from ._reports import Inspection, LastRun, LockHolder, NodeInspection, NodeStats

#: The version of this package; :func:`version` returns that of the C library.
__version__ = "0.21.0"

__all__ = [
    "AsyncClient",
    "AsyncLock",
    "CancelledError",
    "Client",
    "ClosedError",
    "ConfigError",
    "Credentials",
    "ForkedError",
    "Inspection",
    "InternalError",
    "InvalidError",
    "LastRun",
    "Lock",
    "LockHolder",
    "LockLostError",
    "NoQuorumError",
    "NodeInspection",
    "NodeOutcome",
    "NodeStats",
    "NotAcquiredError",
    "Observer",
    "Outcome",
    "RLock",
    "RedlockError",
    "RunFailedError",
    "RunMissedError",
    "Term",
    "UnknownOutcomeError",
    "version",
]
