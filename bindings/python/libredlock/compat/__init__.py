"""Replacements for other packages: :mod:`libredlock.compat.redis_py`, :mod:`libredlock.compat.redlock` and
:mod:`libredlock.compat.redlock_ng`."""

from __future__ import annotations

import contextlib
import time
from typing import Generator, Optional

from .._errors import RedlockError, ends_block


@contextlib.contextmanager
def releasing(error: Optional[BaseException]) -> Generator[None, None, None]:
    """For the release at the end of a block, which has ended with this exception. Not every failure of it is one of the
    block."""
    try:
        yield
    except Exception as failure:
        # Other packages have exceptions of their own.
        reason = failure if isinstance(failure, RedlockError) else failure.__cause__
        if not isinstance(reason, RedlockError) or ends_block(reason, error):
            raise


def lease_time() -> float:
    """Returns the time in seconds on a clock that also runs while the machine is suspended, like the TTL of a lock."""
    return time.clock_gettime(getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC_RAW))
