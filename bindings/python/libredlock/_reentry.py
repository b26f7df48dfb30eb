"""Notices when an RLock admits a task or a request that only shares the thread of its holder.

The holder's own work may enter from another task, as under ``asyncio.wait_for``. Such work inherits the holder's context.
"""

from __future__ import annotations

import itertools
import sys
import threading
from contextvars import ContextVar
from types import CodeType, FrameType
from typing import Mapping, Set
from weakref import ref

from ._arguments import Names
from ._errors import log
from ._loops import current_task

#: For each task or thread, the number of its latest entry that this context has made or inherited.
_inherited: ContextVar[Mapping[int, int]] = ContextVar("libredlock.entries")
_numbers = itertools.count(1)
#: The functions about which there has been a warning.
_warned: Set[CodeType] = set()


class Entry:
    """Who has made one acquisition of an RLock. Creating it records the acquisition in the caller's context."""

    def __init__(self) -> None:
        task = current_task()
        self._task = None if task is None else ref(task)
        self._caller = threading.get_ident() if task is None else id(task)
        self._function = _calling_frame().f_code
        self._number = next(_numbers)
        _inherited.set({**_inherited.get({}), self._caller: self._number})

    def warn_if_caller_is_unrelated(self, name: Names) -> None:
        """Warns, once for each function, if the caller is no part of the work that has made this entry."""
        if not self._is_caller_unrelated():
            return
        function = _calling_frame().f_code
        if function not in _warned:
            _warned.add(function)
            log.warning(
                "the rlock %r has admitted another task or request in its holder's thread, so both are working at once. "
                "Use lock() instead, with an AsyncClient in coroutines",
                name,
            )

    def _is_caller_unrelated(self) -> bool:
        if _inherited.get({}).get(self._caller, 0) >= self._number:
            return False

        # The holder may call a function in another context.
        if _is_called_by(self._function):
            return False

        task = current_task()
        if self._task is None:
            # An event loop runs on behalf of its thread, and the main thread belongs to no pool.
            return task is None and threading.current_thread() is not threading.main_thread()

        # A task that has ended has acquired the lock for somebody else.
        holder = self._task()
        has_ended = holder is None or getattr(holder, "done", bool)()
        return not has_ended and task is not None and task is not holder


def _calling_frame() -> FrameType:
    """Returns the innermost frame outside this package."""
    frame = sys._getframe(1)
    while frame.f_back is not None and str(frame.f_globals.get("__name__")).startswith("libredlock."):
        frame = frame.f_back
    return frame


def _is_called_by(function: CodeType) -> bool:
    """Returns whether this function has called the package's caller, directly or not."""
    frame = _calling_frame().f_back
    while frame is not None and frame.f_code is not function:
        frame = frame.f_back
    return frame is not None
