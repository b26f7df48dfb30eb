"""Refuses a subclass of a redis-py client that changes the keys of its commands or locks, for example by adding a prefix.

Locks do not go through the client, so they would use another key than its own locks do. Subclasses that only measure or
log override the same methods, so only a trial tells them apart.
"""

import contextlib
import contextvars
import inspect
import sys
import threading
from collections.abc import Callable, Coroutine
from typing import Any, NoReturn
from weakref import WeakValueDictionary

from ._errors import ConfigError
from ._redis_py import PACKAGES, is_async, is_double, packages_of

#: The methods through which a lock of redis-py sends its command.
_COMMAND_METHODS = frozenset({"set", "execute_command"})
_KEY = "libredlock-trial"
#: How long a coroutine may wait for other things before it reaches redis-py.
_TRIAL_SECONDS = 5

type _Words = tuple[object, ...]
type _Call = Callable[[Any], Coroutine[Any, Any, None]]

#: By identity, because a subclass need not be hashable.
_accepted: WeakValueDictionary[tuple[int, _Call], Any] = WeakValueDictionary()


class _Arrived(BaseException):
    """Ends the trial, with the words of the command. No handler that repeats failed commands catches it."""


class _Trial:
    """Stops a command as soon as the ``execute_command`` of redis-py touches the client, and so before anything is sent."""

    def __getattribute__(self, name: str) -> Any:
        caller = sys._getframe(1)
        if caller.f_code.co_name == "execute_command" and caller.f_globals["__name__"].partition(".")[0] in PACKAGES:
            raise _Arrived(*caller.f_locals["args"])
        return super().__getattribute__(name)

    def register_script(self, script: object) -> None:
        """The class of redis-py's locks would keep the script, and with it this copy."""

    def __del__(self) -> None:
        """The connections belong to the application's client."""


def refuse_changed_keys(client: Any) -> None:
    """Raises ConfigError unless the class of a client sends a lock's command with the given key."""
    _refuse_changes(client, _COMMAND_METHODS, _call_set)


def refuse_changed_lock_names(client: Any) -> None:
    """Raises ConfigError unless the client's method ``lock`` keeps the given name.

    A compatibility layer needs no such check, because it gets its name from that method.
    """
    _refuse_changes(client, frozenset({"lock"}), _call_lock)


def _refuse_changes(client: Any, methods: frozenset[str], call: _Call) -> None:
    kind = type(client)
    # The layer for redis-py comes here for each lock.
    if kind.__module__.partition(".")[0] in PACKAGES or (id(client), call) in _accepted:
        return
    bases = zip(kind.__mro__, packages_of(kind), strict=True)
    is_overridden = any(package not in PACKAGES and not methods.isdisjoint(vars(base)) for base, package in bases)
    if not is_overridden or isinstance(client, _Trial) or is_double(client):
        return

    words = _words_of_trial(client, call)
    if words is None and is_async(client):
        words = _words_of_trial_in_loop(client, call)
    if words is None and call is _call_lock:
        # Many a method of that name has another purpose, or already hands its name to this package.
        words = (_KEY,)
    if words is None or (_KEY not in words and _KEY.encode() not in words):
        raise ConfigError(
            f"the Redis client's class {kind.__name__} {'may change' if words is None else 'changes'} the keys of its commands, "
            'but locks do not go through it. Pass its prefix as key_prefix, or "" to lock without one. A compatibility layer '
            "needs a plain client or a URL, and the prefix in the name of the lock"
        )
    _accepted[id(client), call] = client


async def _call_set(copy: Any) -> None:
    if inspect.isawaitable(result := copy.set(_KEY, b"", nx=True, px=1)):
        await result


async def _call_lock(copy: Any) -> None:
    others = list(inspect.signature(copy.lock).parameters.values())[1:]
    named = [one for one in others if one.kind in (one.POSITIONAL_OR_KEYWORD, one.KEYWORD_ONLY)]
    needed = [one.name for one in named if one.default is one.empty]
    lock = copy.lock(_KEY, **{one.name: 1 for one in others if one.name in ("timeout", *needed)})
    if inspect.iscoroutine(lock):
        lock = await lock
    if hasattr(lock, "name"):
        raise _Arrived(lock.name)
    if hasattr(lock, "__aenter__"):
        async with lock:
            return
    with lock:
        return


def _lock_of_redis_py(_client: Any, name: object, *_arguments: object, **_options: object) -> NoReturn:
    raise _Arrived(name)


def _copy_for_trial(client: Any) -> Any:
    kind = type(client)
    original = next(base for base, package in zip(kind.__mro__, packages_of(kind), strict=True) if package in PACKAGES)
    # This class comes between the subclass and redis-py, where ``super().lock`` finds it.
    below = type(original.__name__, (original,), {"lock": _lock_of_redis_py})
    copy: Any = object.__new__(type(kind.__name__, (_Trial, kind, below), {}))
    # A method that was replaced on the object would use the original.
    vars(copy).update({name: value for name, value in vars(client).items() if name not in {*_COMMAND_METHODS, "lock"}})
    state: Any = object.__getstate__(client)
    for name, value in (state[1] if isinstance(state, tuple) else {}).items():
        setattr(copy, name, value)
    return copy


def _words_of_trial(client: Any, call: _Call) -> _Words | None:
    """Returns what a copy of the client passes to redis-py, or None if it fails or has to wait before that."""
    try:
        with contextlib.suppress(Exception), contextlib.closing(call(_copy_for_trial(client))) as coroutine:
            coroutine.send(None)
    except _Arrived as arrived:
        return arrived.args
    return None


def _words_of_trial_in_loop(client: Any, call: _Call) -> _Words | None:
    """The same with an event loop. It has its own thread, because the caller may be inside another loop."""
    import asyncio

    found: list[_Words] = []

    def run() -> None:
        try:
            with contextlib.suppress(Exception):
                asyncio.run(asyncio.wait_for(call(_copy_for_trial(client)), _TRIAL_SECONDS))
        except _Arrived as arrived:
            found.append(arrived.args)

    thread = threading.Thread(target=run, name="redlock trial", daemon=True, context=contextvars.copy_context())
    thread.start()
    thread.join(_TRIAL_SECONDS)
    return found[0] if found else None
