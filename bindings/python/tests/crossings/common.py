"""What the adapters for tests/conformance/crossings share: the lines that they print."""

import contextlib
import os
from collections.abc import Iterator

import libredlock

#: The TTL of an extension, and the time after which a release is cancelled, in seconds.
EXTENSION, CANCEL_AFTER = 600, 0.1
RESULTS: dict[type[BaseException], str] = {
    libredlock.LockLostError: "lost",
    libredlock.ClosedError: "closed",
    libredlock.NoQuorumError: "unconfirmed",
    libredlock.UnknownOutcomeError: "unconfirmed",
}


class Again(Exception):
    """A leader has begun its second term."""


def say(line: str) -> None:
    os.write(1, f"{line}\n".encode())


@contextlib.contextmanager
def reported() -> Iterator[None]:
    """Prints the result of a call."""
    try:
        yield
    except Again:
        say("result again")
    except Exception as error:
        say(f"result {RESULTS.get(type(error), 'error')} {error!r}")
    except BaseException:
        say("result aborted")
    else:
        say("result ok")
