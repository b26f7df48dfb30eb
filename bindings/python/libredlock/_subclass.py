"""Refuses a subclass of a redis-py client that changes the keys of its commands, for example by adding a prefix.

Locks do not go through the client, so they would use another key than its own locks do. Subclasses that only measure or
log their commands override the same methods, so only a trial tells them apart.
"""

import contextlib
import inspect
import sys
from typing import Any
from weakref import WeakValueDictionary

from ._errors import ConfigError, log
from ._redis_py import PACKAGES, is_double, packages_of

#: The methods through which redis-py acquires a lock.
_METHODS = frozenset({"set", "execute_command"})
_KEY = "libredlock-trial"

#: By identity, because a subclass need not be hashable.
_accepted: WeakValueDictionary[int, Any] = WeakValueDictionary()


class _Arrived(BaseException):
    """Ends the trial, with the words of the command. No handler that repeats failed commands catches it."""


class _Trial:
    """Stops a command as soon as the ``execute_command`` of redis-py touches the client, and so before anything is sent."""

    def __getattribute__(self, name: str) -> Any:
        caller = sys._getframe(1)
        if caller.f_code.co_name == "execute_command" and caller.f_globals["__name__"].partition(".")[0] in PACKAGES:
            raise _Arrived(*caller.f_locals["args"])
        return super().__getattribute__(name)

    def __del__(self) -> None:
        """The connections belong to the application's client."""


def refuse_changed_keys(client: Any) -> None:
    """Raises ConfigError if the class of a client sends a lock's command with another key."""
    kind = type(client)
    bases = zip(kind.__mro__, packages_of(kind), strict=True)
    is_overridden = any(package not in PACKAGES and not _METHODS.isdisjoint(vars(base)) for base, package in bases)
    if not is_overridden or id(client) in _accepted or is_double(client):
        return

    words = _words_of_trial(client)
    if words is None:
        log.warning(
            "locks do not go through the methods of %s. If those change keys, put the same prefix into key_prefix or into "
            "the names of locks",
            kind.__name__,
        )
    elif _KEY not in words and _KEY.encode() not in words:
        raise ConfigError(
            f"the Redis client's class {kind.__name__} changes the keys of its commands, but locks do not go through it. Pass "
            'its prefix as key_prefix, or "" to lock without it. A compatibility layer needs a plain client or a URL, and the '
            "prefix in the name of the lock"
        )
    _accepted[id(client)] = client


def _words_of_trial(client: Any) -> tuple[object, ...] | None:
    """Returns the command that a copy of the client would send for a lock, or None if it did not get that far."""
    with contextlib.suppress(Exception):
        trial: Any = object.__new__(type(type(client).__name__, (_Trial, type(client)), {}))
        # A method that was replaced on the object would use the original.
        vars(trial).update({name: value for name, value in vars(client).items() if name not in _METHODS})
        try:
            result = trial.set(_KEY, b"", nx=True, px=1)
            if inspect.iscoroutine(result):
                with contextlib.closing(result):
                    result.send(None)
        except _Arrived as arrived:
            return arrived.args
    return None
