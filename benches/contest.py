"""Runs the contestants of benches/languages against each other, and puts their servers at a distance."""

from __future__ import annotations

import contextlib
import ctypes
import math
import os
import select
import socket
import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import NamedTuple, TypeVar

ROOT = Path(__file__).resolve().parents[1]
TARGET = Path(os.environ.get("CARGO_TARGET_DIR") or ROOT / "target").resolve()
OUT = TARGET / "bench-languages"
CALLERS = (1, 8, 64)
# These rounds do not count. They open connections, load scripts and let just-in-time compilers work.
WARM_UP_ROUNDS = 3
# What the proxy adds in each direction, in microseconds. Its own work brings the round trip to about 0.5 ms.
DELAY_US = 220
# The same between a master and its replica, for a round trip of about 1 ms.
REPLICA_DELAY_US = 470
PROCESSES = 8
# How long a process holds the contended lock, and how long it then pauses, in seconds.
PAUSE = 0.005
# How long a contestant or a server may be late with its answer, in seconds.
PATIENCE = 120

Result = TypeVar("Result")
Command = list["str | Path"]


class Row(NamedTuple):
    """One way to take a lock, and the commands that start its contestants."""

    title: str
    ours: Command
    peer: Command
    # For a peer that supports only one server.
    peer_on_several: Command | None = None
    is_in_summary: bool = True

    def commands(self, servers: Servers) -> tuple[Command, Command]:
        return self.ours, self.peer_on_several if len(servers.urls) > 1 and self.peer_on_several else self.peer


class Servers(NamedTuple):
    """The servers that contestants use, and the further URL parameters of libredlock."""

    urls: list[str]
    parameters: str = ""


class Round(NamedTuple):
    """What one free lock took in a round, in microseconds."""

    elapsed: float
    cpu: float


class Contention(NamedTuple):
    """How the processes of one library shared a lock."""

    library: str
    per_second: float
    p99_ms: float
    fewest: int
    most: int


# For each number of callers, the rounds of libredlock and those of its peer.
Cells = dict[int, tuple[list[Result], list[Result]]]


def cpu_seconds(pid: int) -> float:
    """Returns the CPU time of all threads of a process. Unlike /proc, its clock counts in nanoseconds."""
    clock = ctypes.c_int()
    if error := ctypes.CDLL(None).clock_getcpuclockid(pid, ctypes.byref(clock)):
        raise OSError(error, f"cannot read the CPU time of process {pid}")
    return time.clock_gettime(clock.value)


class Contestant:
    """A running program that follows the protocol of benches/languages. It ends with the stack."""

    def __init__(self, stack: contextlib.ExitStack, command: Command, servers: Servers) -> None:
        environment = {
            **{name: value for name, value in os.environ.items() if not name.startswith("REDLOCK_")},
            "REDLOCK_NODES": ",".join(servers.urls),
            # A short stall of the machine must not end the run.
            "REDLOCK_SERVERS": ",".join(f"{url}?timeout=2s{servers.parameters}" for url in servers.urls),
            "REDLOCK_LIBRARY": str(TARGET / "release/libredlock.so"),
        }
        pipe = subprocess.PIPE
        self.process = subprocess.Popen(command, cwd=ROOT, env=environment, stdin=pipe, stdout=pipe, text=True)
        stack.enter_context(self.process)
        stack.callback(self.process.kill)
        self.library = self.answer(0)

    def ask(self, *words: str | float) -> None:
        print(*words, file=self.process.stdin, flush=True)

    def answer(self, seconds: float) -> str:
        assert self.process.stdout
        if not select.select([self.process.stdout], [], [], seconds + PATIENCE)[0]:
            raise subprocess.TimeoutExpired(self.process.args, seconds + PATIENCE)
        if line := self.process.stdout.readline().strip():
            return line
        raise subprocess.CalledProcessError(self.process.wait(), self.process.args)

    def lock_freely(self, callers: int, seconds: float) -> Round:
        before = cpu_seconds(self.process.pid)
        self.ask("free", f"bench/{self.process.pid}", callers, seconds)
        locks, elapsed = map(float, self.answer(seconds).split())
        return Round(1e6 * elapsed / locks, 1e6 * (cpu_seconds(self.process.pid) - before) / locks)

    def run_jobs(self, callers: int, seconds: float) -> float:
        """Returns the median time of a lock and its release, in milliseconds."""
        self.ask("jobs", f"bench/{self.process.pid}", callers, seconds)
        return 1e3 * float(self.answer(seconds))


def take_turns(
    row: Row, servers: Servers, play: Callable[[Contestant, int, float], Result], counts: tuple[int, ...], rounds: int, seconds: float
) -> Cells[Result]:
    """Lets both contestants play their rounds with each count of callers."""
    cells: Cells[Result] = {callers: ([], []) for callers in counts}
    with contextlib.ExitStack() as stack:
        contestants = [Contestant(stack, command, servers) for command in row.commands(servers)]
        for callers, cell in cells.items():
            turns = list(zip(contestants, cell))
            for number in range(-min(WARM_UP_ROUNDS, rounds), rounds):
                for contestant, results in turns:
                    result = play(contestant, callers, seconds)
                    if number >= 0:
                        results.append(result)
                # Neither contestant always goes first.
                turns.reverse()
    return cells


def measure_contended(command: Command, servers: Servers, seconds: float) -> Contention:
    with contextlib.ExitStack() as stack:
        rivals = [Contestant(stack, command, servers) for _ in range(PROCESSES)]
        for rival in rivals:
            rival.lock_freely(1, min(seconds, 0.05))
        for rival in rivals:
            rival.ask("contended", f"bench/{rivals[0].process.pid}", PAUSE, seconds)
        answers = [list(map(float, rival.answer(seconds).split())) for rival in rivals]
    # A wait that outlasts the round counts, because it may be the longest. Its lock does not, because the rivals had left.
    waits = sorted(got - asked for times in answers for asked, got in zip(times[::2], times[1::2]))
    counts = [sum(got <= seconds for got in times[1::2]) for times in answers]
    p99 = waits[math.ceil(0.99 * len(waits)) - 1]
    return Contention(rivals[0].library, sum(counts) / seconds, 1e3 * p99, min(counts), max(counts))


def address(url: str) -> tuple[str, int]:
    host, port = url.removeprefix("redis://").split(":")
    return host, int(port)


@contextlib.contextmanager
def connection(url: str) -> Iterator[Callable[[str], str]]:
    """Yields a function that sends a command to the server and returns its reply, which must have one line."""
    with socket.create_connection(address(url), PATIENCE) as opened, opened.makefile() as replies:

        def query(command: str) -> str:
            opened.sendall(f"{command}\r\n".encode())
            if (reply := replies.readline().strip())[:1] not in ("+", ":"):
                sys.exit(f"benches/languages: {url} answers {command} with {reply!r}")
            return reply[1:]

        yield query


def round_trip_ms(url: str) -> float:
    times = []
    with connection(url) as query:
        for _ in range(200):
            begun = time.perf_counter()
            query("PING")
            times.append(time.perf_counter() - begun)
    return 1e3 * statistics.median(times)


@contextlib.contextmanager
def behind_proxy(servers: Servers, delay_us: int = DELAY_US) -> Iterator[Servers]:
    """Yields the same servers at a distance. The proxy ends with its input."""
    command: Command = [OUT / "delay_proxy", str(delay_us), *(url.removeprefix("redis://") for url in servers.urls)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as proxy:
        assert proxy.stdout
        if not (ports := proxy.stdout.readline().split()):
            raise subprocess.CalledProcessError(proxy.wait(), command)
        yield Servers([f"redis://127.0.0.1:{port}" for port in ports])


@contextlib.contextmanager
def with_distant_replica(master: str, replica: str) -> Iterator[Servers]:
    """Yields the master at a distance. It has a replica further behind it, for which libredlock waits."""
    with behind_proxy(Servers([master])) as for_clients, behind_proxy(Servers([master]), REPLICA_DELAY_US) as for_replica:
        with connection(master) as query_master, connection(replica) as query_replica:
            query_master("CONFIG SET repl-diskless-sync-delay 0")
            query_replica("REPLICAOF {} {}".format(*address(for_replica.urls[0])))
            # A replica gets no writes until its first acknowledgement, so only a write shows that it is ready.
            query_master("SET bench/replicated 1")
            if query_master(f"WAIT 1 {PATIENCE * 500}") != "1":
                sys.exit(f"benches/languages: {replica} does not follow {master}")
        yield Servers(for_clients.urls, "&min_replicas=1")
