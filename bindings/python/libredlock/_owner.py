"""Who holds a lock, among the callers of the blocking API.

Usually that is a thread. But a thread of a pool works for many jobs, and the job that acquired a lock may release it in another
thread. The next job of the first thread is not waiting for itself when it asks for the same lock.
"""

import sys
import threading
from contextvars import ContextVar
from types import FrameType

#: The modules whose threads run one job after the other in the same context.
_POOLS = frozenset({"concurrent.futures.thread", "multiprocessing.pool"})


class Job:
    """The work of a thread in one context. ``asyncio.to_thread`` and AnyIO give each job a context of its own."""

    def __init__(self, thread: threading.Thread) -> None:
        self.thread = thread
        frame: FrameType | None = sys._getframe()
        while frame is not None and frame.f_globals.get("__name__") not in _POOLS:
            frame = frame.f_back
        #: Whether this object may stand for several jobs.
        self.is_pooled = frame is not None


_job: ContextVar[Job | None] = ContextVar("libredlock.job", default=None)


def current_job() -> object:
    """Returns the object that identifies the caller."""
    thread = threading.current_thread()
    if thread is threading.main_thread():
        return thread
    job = _job.get()
    return job if job is not None and job.thread is thread else begin_job()


def begin_job() -> Job:
    """Gives the caller a new identity, and returns it."""
    job = Job(threading.current_thread())
    _job.set(job)
    return job
