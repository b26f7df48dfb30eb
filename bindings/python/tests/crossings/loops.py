"""The adapter of `AsyncClient` for tests/conformance/crossings: `loops.py asyncio|trio FORM NAME`."""

import sys
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable

import anyio
from common import CANCEL_AFTER, EXTENSION, Again, reported, say

from libredlock import AsyncClient, AsyncLock, Term


async def orders() -> AsyncIterator[str]:
    with open(0, "rb", buffering=0) as lines:
        while True:
            await anyio.wait_readable(0)
            if not (line := lines.readline()):
                return
            yield line.decode().strip()


async def make_calls(client: AsyncClient, name: str) -> None:
    lock = client.lock(name, auto_extend=False)

    async def inspect() -> None:
        assert (await client.inspect(name)).held

    calls: dict[str, Callable[[], Awaitable[object]]] = {
        "acquire": lock.acquire,
        "extend": lambda: lock.extend(EXTENSION),
        "release": lock.release,
        "extend-token": lambda: client.extend(name, lock.token, EXTENSION),
        "unlock-token": lambda: client.unlock(name, lock.token),
        "inspect": inspect,
        "force-unlock": lambda: client.force_unlock(name),
    }
    async for order in orders():
        with reported():
            await calls[order]()


class Hold:
    """Holds a lock in one task, while another takes the orders."""

    def __init__(self, client: AsyncClient, name: str) -> None:
        self._client, self._name = client, name
        self._signal: AsyncLock | Term | None = None
        self._scope = anyio.CancelScope()
        self._was_cancelled = anyio.Event()
        # A memory stream would lose an order if asyncio cancelled the task that is about to receive it.
        self._for_work: deque[str] = deque()
        self._has_order = anyio.Event()

    async def run(self, form: str) -> None:
        with self._scope, reported():
            await {"block": self._block, "lease": self._lease, "leader": self._leader}[form]()

    async def obey(self, order: str) -> None:
        signal = self._signal
        assert signal is not None
        if order == "watch":
            await (self._was_cancelled if isinstance(signal, Term) else signal.lost).wait()
            say("told")
        elif order == "check":
            is_lost = signal.stop.is_set() if isinstance(signal, Term) else not signal.locked()
            say("checked lost" if is_lost else "checked held")
        elif order in ("close-keep", "close-release"):
            await self._client.close(release=order == "close-release")
        else:
            self._for_work.append(order)
            self._has_order.set()

    async def _block(self) -> None:
        async with self._client.lock(self._name) as lock:
            await self._cancellable_work(lock)

    async def _lease(self) -> None:
        lock = self._client.lock(self._name)
        await lock.acquire()
        if await self._work(lock):
            self._scope.deadline = anyio.current_time() + CANCEL_AFTER
        await lock.release()

    async def _leader(self) -> None:
        await self._client.lead(self._name, self._cancellable_work)

    async def _cancellable_work(self, signal: AsyncLock | Term) -> None:
        if await self._work(signal):
            self._scope.cancel()
            await anyio.sleep_forever()

    async def _work(self, signal: AsyncLock | Term) -> bool:
        """Goes on until its order comes, even if the package cancels it. Returns whether that order is a cancellation."""
        if self._signal is not None:
            raise Again
        self._signal = signal
        say("held")
        try:
            return await self._await_ending()
        except anyio.get_cancelled_exc_class():
            self._was_cancelled.set()
            say("work cancelled")
        with anyio.CancelScope(shield=True):
            is_cancelled = await self._await_ending()
        return is_cancelled

    async def _await_ending(self) -> bool:
        while (order := await self._next_order()) == "own-close":
            await self._client.close()
            await anyio.sleep(CANCEL_AFTER)
            say("work continued")
        return order == "cancel"

    async def _next_order(self) -> str:
        while not self._for_work:
            self._has_order = anyio.Event()
            await self._has_order.wait()
        return self._for_work.popleft()


async def main(form: str, name: str) -> None:
    client = AsyncClient()
    if form == "calls":
        await make_calls(client, name)
        return
    hold = Hold(client, name)
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(hold.run, form)
        async for order in orders():
            tasks.start_soon(hold.obey, order)
        tasks.cancel_scope.cancel()


anyio.run(main, sys.argv[2], sys.argv[3], backend=sys.argv[1])
