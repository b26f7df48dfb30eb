"""Checks of the functions that run under a lock. A lock cannot protect a body that runs only after the call has returned."""

from __future__ import annotations

import contextlib
import inspect
from types import AsyncGeneratorType, CoroutineType, GeneratorType
from typing import Any, Callable, TypeVar

Result = TypeVar("Result")

#: What recognizes functions that only return an object when they are called, and classes.
_LATER = (inspect.iscoroutinefunction, inspect.isgeneratorfunction, inspect.isasyncgenfunction, inspect.isclass)
_DECORATORS: tuple[Any, ...] = contextlib.contextmanager, contextlib.asynccontextmanager
#: What such functions return. Other context managers, such as files, and tasks are results like any other.
_UNFINISHED = {CoroutineType, GeneratorType, AsyncGeneratorType, *(type(decorate(iter)(())) for decorate in _DECORATORS)}


def _runs_later(function: Callable[..., Any]) -> bool:
    return any(is_kind(function) for is_kind in _LATER)


def _refusal(function: Callable[..., Any]) -> TypeError:
    return TypeError(
        f"{function!r} returns before its body has run: the lock would not protect it. Use AsyncClient for a coroutine "
        "function, and take the lock inside a generator or a context manager"
    )


def refuse_later(function: Callable[..., Any]) -> None:
    """Raises an exception for a function whose body runs after the call."""
    if _runs_later(function):
        raise _refusal(function)


def require_coroutine_function(function: Callable[..., Any]) -> None:
    """Raises an exception unless this is a coroutine function, or a wrapper around one."""
    if not inspect.iscoroutinefunction(inspect.unwrap(function, stop=inspect.iscoroutinefunction)):
        raise TypeError(f"{function!r} is not a coroutine function")


def finished(function: Callable[..., Any], result: Result) -> Result:
    """Returns the result of a function, unless it shows that the work is still to come.

    Behind another decorator only the result tells, because the wrapper may run a coroutine or consume a generator itself.
    """
    if type(result) not in _UNFINISHED:
        return result
    if isinstance(result, GeneratorType) and result.__name__ == "<genexpr>" and not _runs_later(inspect.unwrap(function)):
        # The body has run, and has returned a view of its results.
        return result
    if isinstance(result, CoroutineType):
        result.close()
    raise _refusal(function)
