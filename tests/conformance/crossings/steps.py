"""Runs one cell: causes its faults, plays the rival, and compares what the adapter reports with the rules."""

import asyncio
import contextlib
import signal

from adapter import Adapter, happens, require
from network import Proxy, Server
from table import DeadConnection, Ending

#: The TTL of a lock that must expire, and of one whose expiry or extension must not pass for something else.
SHORT_TTL_MS, LONG_TTL_MS = 3_000, 120_000
#: A leader's deadline moves back when this much of its TTL is left, which is less than its margin. It must then be told at once.
MARGIN_TTL_MS, MARGIN_LEFT_MS, AT_ONCE = 9_000, 2_700, 2.0
#: The time that an adapter gets for a step that it cannot announce, in seconds. If it is late, the cell only tests less.
MOMENT = 0.2
#: A release without an answer fails within this many seconds, with the default timeouts.
RELEASE_SECONDS = 1.5
#: For the cells whose servers answer, so that a busy machine causes no timeout.
PATIENT = "?timeout=5s"


class Stage:
    """What one cell runs on. Its lock has the cell's name."""

    adapter: Adapter

    def __init__(self, name: str, command: list[str], servers: list[Server], stack: contextlib.AsyncExitStack) -> None:
        self.name, self._command, self._servers, self._stack = name, command, servers, stack
        self.proxies: list[Proxy] = []
        self.transcript: list[str] = []

    async def start(self, form: str, nodes: int, ttl_ms: int, query: str) -> None:
        self.proxies = [Proxy(server) for server in self._servers[:nodes]]
        urls = [await proxy.listen(self._stack) + query for proxy in self.proxies]
        variables = {"REDLOCK_SERVERS": " ".join(urls), "REDLOCK_TTL": f"{ttl_ms}ms"}
        self.adapter = await Adapter.start(self._stack, [*self._command, form, self.name], variables, self.transcript)

    async def left_ms(self, node: int = 0) -> int:
        return await self._servers[node].left_ms(self.name)

    async def is_free(self) -> bool:
        return await self.left_ms() < 0

    async def replace_key(self, node: int) -> None:
        await self._servers[node].ask(f"DEL {self.name}", f"SET {self.name} rival PX {LONG_TTL_MS}")

    async def admit_rival(self) -> None:
        """Waits until a rival has the key of the first node."""

        async def has_key() -> bool:
            return await self._servers[0].ask(f"SET {self.name} rival NX PX {LONG_TTL_MS}") == "+OK"

        require(await happens(has_key), "the lock neither expired nor was released")

    async def refuse_rival(self) -> None:
        """Checks that the key of the first node outlasts its TTL."""
        await asyncio.sleep(SHORT_TTL_MS / 1000 + MOMENT)
        require(not await self.is_free(), "a close has freed a lock, or let it expire, while its work was running")

    async def dismiss_rival(self) -> None:
        for proxy in self.proxies:
            await proxy.server.ask(f"DEL {self.name}")

    def heal(self) -> None:
        for proxy in self.proxies:
            proxy.heal()

    async def check(self) -> str:
        self.adapter.order("check")
        return await self.adapter.answer("checked")

    async def call(self, call: str) -> str:
        self.adapter.order(call)
        return await self.adapter.answer("result")


async def begin(stage: Stage, cell: Ending | DeadConnection) -> None:
    """Starts the adapter, and waits until it is connected. This part of a cell needs the processor."""
    if isinstance(cell, DeadConnection):
        await stage.start("calls", 1, LONG_TTL_MS, PATIENT)
        require(await stage.call("acquire") == "ok", "the first acquisition has failed")
        return

    can_expire = cell.is_spared or (cell.has_rival and cell.event != "removed")
    ttl_ms = MARGIN_TTL_MS if cell.needs_margin else SHORT_TTL_MS if can_expire else LONG_TTL_MS
    nodes = 3 if cell.event == "moved-back" else 1
    await stage.start(cell.hold, nodes, ttl_ms, PATIENT if cell.ending == "answered" else "")
    await stage.adapter.answer("held")


async def play(stage: Stage, cell: Ending | DeadConnection) -> None:
    """Runs the rest of a cell."""
    if isinstance(cell, DeadConnection):
        await call_on_dead_connection(stage, cell)
        return

    if cell.watch == "before":
        stage.adapter.order("watch")
    await asyncio.sleep(MOMENT)
    await cause_event(stage, cell)
    if cell.is_spared:
        await stage.refuse_rival()
    elif cell.has_rival and cell.event != "removed":
        await stage.admit_rival()
    stage.heal()

    if cell.watch != "never":
        await judge_signal(stage, cell)
    await end_hold(stage, cell)


async def cause_event(stage: Stage, cell: Ending) -> None:
    if cell.event == "paused":
        stage.adapter.process.send_signal(signal.SIGSTOP)
    elif cell.event == "removed":
        await stage.replace_key(0)
    elif cell.event == "moved-back":
        await move_deadline_back(stage, cell)
    elif cell.event == "own-close":
        stage.adapter.order(cell.event)
        require(await stage.adapter.answer("work") == "continued", "a close has cancelled the work that called it")
    elif cell.event != "nothing":
        stage.adapter.order(cell.event)


async def move_deadline_back(stage: Stage, cell: Ending) -> None:
    """The first of three nodes misses the extensions, and the second loses the key. The lease then ends with its oldest key."""
    stage.proxies[0].silence()
    left_ms = MARGIN_LEFT_MS if cell.needs_margin else SHORT_TTL_MS // 2
    await asyncio.sleep((await stage.left_ms() - left_ms) / 1000)
    await stage.replace_key(1)
    if cell.needs_margin:
        require(await stage.adapter.says("told", AT_ONCE), "the leader was not told when its margin had begun")


async def judge_signal(stage: Stage, cell: Ending) -> None:
    stage.adapter.process.send_signal(signal.SIGCONT)
    if cell.watch == "after":
        await asyncio.sleep(MOMENT)
        stage.adapter.order("watch")

    if cell.has_rival:
        require(await stage.adapter.says("told"), "a rival has the lock, and the wait for the loss goes on")
        require(await stage.check() == "lost", "a rival has the lock, and a check says that it is held")
    elif cell.is_spared:
        require(await stage.adapter.says("told"), "the client is closed, and the holder was not told")
    else:
        require(await stage.check() == "held", "a check says that a held lock is lost")
        require(not await stage.adapter.says("told", 0), "the holder was told to stop without a reason")


async def end_hold(stage: Stage, cell: Ending) -> None:
    if cell.ending != "answered":
        for proxy in stage.proxies:
            proxy.silence()
    # A paused holder finds this order when it wakes, so its release begins before any server has answered.
    stage.adapter.order("cancel" if cell.ending == "cancelled" else "end")
    stage.adapter.process.send_signal(signal.SIGCONT)

    if "again" in cell.results and not await stage.adapter.says("result", RELEASE_SECONDS):
        # A leader that stands by again shows that only by its next term.
        await stage.dismiss_rival()
        stage.heal()
    result = await stage.adapter.answer("result")
    require(result in cell.results, f"the result is `{result}` instead of `{'` or `'.join(sorted(cell.results))}`")

    if cell.event == "nothing":
        stage.heal()
        require(await happens(stage.is_free), "the release was not repeated")


async def call_on_dead_connection(stage: Stage, cell: DeadConnection) -> None:
    if cell.call == "acquire":
        require(await stage.call("release") == "ok", "the first release has failed")
    await asyncio.sleep(MOMENT)
    if cell.death == "closed-idle":
        stage.proxies[0].close_connections()
        await asyncio.sleep(MOMENT)
    else:
        stage.proxies[0].end_at_next_request(with_reset=cell.death == "reset")

    result = await stage.call(cell.call)
    require(result == "ok", f"the result is `{result}` instead of `ok`")
    left_ms = await stage.left_ms()
    if cell.call in ("extend", "extend-token"):
        require(left_ms > LONG_TTL_MS, "the key was not extended")
    elif cell.call in ("acquire", "inspect"):
        require(left_ms > 0, "the key is missing")
    else:
        require(left_ms < 0, "the key is still there")
