"""The process of an adapter, which runs one cell. ../README.md describes the lines that it reads and prints."""

import asyncio
import contextlib
import os
from asyncio.subprocess import PIPE, STDOUT, Process
from collections.abc import Awaitable, Callable

#: How long a cell waits for anything that must happen, in seconds.
PATIENCE = 20.0


class Failure(Exception):
    """A cell has broken a rule."""


async def happens(condition: Callable[[], Awaitable[bool]], seconds: float = PATIENCE) -> bool:
    """Returns whether a condition becomes true in time."""
    now = asyncio.get_running_loop().time
    deadline = now() + seconds
    while not await condition():
        if now() > deadline:
            return False
        await asyncio.sleep(0.05)
    return True


def require(is_true: bool, otherwise: str) -> None:
    if not is_true:
        raise Failure(otherwise)


class Adapter:
    """A running adapter. Its orders and its output, including its log, are appended to `transcript`."""

    def __init__(self, process: Process, transcript: list[str]) -> None:
        self.process, self._transcript = process, transcript
        #: The lines that no step has taken yet, as words.
        self._unread: list[list[str]] = []
        self._reading = asyncio.create_task(self._read())

    @staticmethod
    async def start(stack: contextlib.AsyncExitStack, command: list[str], variables: dict[str, str], log: list[str]) -> Adapter:
        """Starts a process, which is killed when the stack is closed."""
        process = await asyncio.create_subprocess_exec(
            *command, stdin=PIPE, stdout=PIPE, stderr=STDOUT, env={**os.environ, **variables}
        )
        adapter = Adapter(process, log)
        stack.push_async_callback(adapter._kill)
        return adapter

    def order(self, line: str) -> None:
        assert self.process.stdin
        self._transcript.append(f"> {line}")
        self.process.stdin.write(f"{line}\n".encode())

    async def says(self, word: str, seconds: float = PATIENCE) -> bool:
        """Returns whether a line that begins with this word has come, or comes in time."""

        def has_come() -> bool:
            return any(words[:1] == [word] for words in self._unread)

        async def is_decided() -> bool:
            return has_come() or self._reading.done()

        await happens(is_decided, seconds)
        return has_come()

    async def answer(self, word: str) -> str:
        """Takes the next line that begins with this word, and returns its second word."""
        require(await self.says(word), f"the adapter did not print `{word}`")
        words = next(words for words in self._unread if words[:1] == [word])
        self._unread.remove(words)
        return "".join(words[1:2])

    async def _read(self) -> None:
        assert self.process.stdout
        async for data in self.process.stdout:
            line = data.decode(errors="replace").rstrip()
            self._transcript.append(f"< {line}")
            self._unread.append(line.split())

    async def _kill(self) -> None:
        with contextlib.suppress(ProcessLookupError):
            self.process.kill()
        await self.process.wait()
