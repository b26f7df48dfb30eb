"""What a subclass sees of the layers."""

from libredlock.compat.redlock_ng import Redlock
from libredlock.compat.redlock_ng.lock import LockContext


def test_a_subclass_of_a_block_may_have_private_attributes(name: str) -> None:
    class TimedContext(LockContext):
        _request, _begin = "GET /orders", 0.0

    with TimedContext(Redlock(["memory://per-process"]), name, 30_000, False) as lock:
        assert lock.valid
