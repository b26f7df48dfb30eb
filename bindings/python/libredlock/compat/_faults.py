"""Failures of the servers as exceptions of redis-py, which programs for the original packages catch."""

from __future__ import annotations

from importlib import import_module
from types import SimpleNamespace
from typing import Any, Type

from .._errors import Outcome, RedlockError, login_causes_of
from .._native import LOGIN_PASSWORD_REFUSED

try:
    theirs: Any = import_module("redis.exceptions")
except ImportError:
    theirs = SimpleNamespace(
        LockError=ValueError,
        LockNotOwnedError=ValueError,
        ConnectionError=ConnectionError,
        AuthenticationError=ConnectionError,
        ResponseError=Exception,
        TimeoutError=Exception,
    )


class UnreachableError(theirs.ConnectionError):  # type: ignore[misc]
    """The servers cannot be reached, or refuse."""


class LoginError(UnreachableError, theirs.AuthenticationError):  # type: ignore[misc]
    """A server has refused the password."""


class RefusedError(UnreachableError, theirs.ResponseError):  # type: ignore[misc]
    """A server has answered with an error."""


class NoReplyError(UnreachableError, theirs.TimeoutError):  # type: ignore[misc]
    """A server has not answered in time."""


def fault_of(failure: RedlockError) -> Type[UnreachableError]:
    """Returns the class of the exception that stands for a failure."""
    if any(login_causes_of(node) & LOGIN_PASSWORD_REFUSED for node in failure.nodes):
        return LoginError
    outcomes = {node.outcome for node in failure.nodes}
    if outcomes & {Outcome.REFUSED, Outcome.PERMANENT}:
        return RefusedError
    return NoReplyError if Outcome.TIMEOUT in outcomes else UnreachableError
