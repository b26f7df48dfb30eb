"""Tells a program what happens to its locks, for metrics and traces."""

from collections.abc import Callable

from ._arguments import Names, as_keys, now
from ._errors import ClosedError, InvalidError, log


class Observer:
    """Is told what happens to the locks of a client: ``Client(url, observer=MyObserver())``.

    A subclass overrides the methods that it needs. They are called in the thread or event loop in which it happens, and
    :meth:`lost` for locks of threads in a thread of its own, so that they must not wait. Exceptions are only logged. The name
    of a lock of several names is all of them, separated by ", ".
    """

    def acquired(self, name: str, waited: float) -> None:
        """A lock was acquired, after a wait of ``waited`` seconds."""

    def released(self, name: str, held: float) -> None:
        """A lock was released or detached, after it had been held for ``held`` seconds."""

    def lost(self, name: str, why: str) -> None:
        """A lock ended without having been released."""

    def not_acquired(self, name: str, waited: float, why: str) -> None:
        """A call ended without the lock after ``waited`` seconds: it was skipped, timed out, failed or was cancelled."""


def report_failure(observer: Observer | None, name: Names, waited: float, failure: BaseException) -> None:
    """Tells an observer that a call has ended without the lock, unless the call itself was a mistake."""
    if observer is not None and not isinstance(failure, (InvalidError, ClosedError, TypeError)):
        _tell(lambda: observer.not_acquired(_joined(name), waited, str(failure) or type(failure).__name__))


def _joined(name: Names) -> str:
    return ", ".join(key.decode(errors="replace") for key in as_keys(name))


def _tell(call: Callable[[], None]) -> None:
    try:
        call()
    except Exception:
        log.exception("the observer has failed")


class Report:
    """What an observer is told about one lease."""

    def __init__(self, observer: Observer, name: Names, waited: float) -> None:
        self._observer: Observer | None = observer
        self._name = _joined(name)
        self._since = now()
        _tell(lambda: observer.acquired(self._name, waited))

    def released(self) -> None:
        """The lease was released."""
        observer = self._end()
        if observer is not None:
            held = now() - self._since
            _tell(lambda: observer.released(self._name, held))

    def lost(self, why: str) -> None:
        """The lease has ended otherwise."""
        observer = self._end()
        if observer is not None:
            _tell(lambda: observer.lost(self._name, why))

    def _end(self) -> Observer | None:
        """Several threads may notice the end. One of them tells it."""
        observer: Observer | None = vars(self).pop("_observer", None)
        return observer
