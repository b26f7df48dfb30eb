"""Runs the contestants of benches/languages against each other, and puts their servers at a distance."""

import contextlib
import ctypes
import math
import os
import re
import select
import socket
import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Literal, NamedTuple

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
# With two rounds of the contended lock, the contestants play once in each order.
CONTENDED_ROUNDS = 2
# A peer that polls is also measured with this retry delay.
SHORT_RETRY_MS = 5
# How long a contestant may take to start, or a server to answer, in seconds.
PATIENCE = 120
# How long a round may overrun, in seconds.
OVERTIME = 10
# A peer is left out of a measurement when this many of its rounds have overrun.
MOST_OVERRUNS = 3

type Command = tuple[str | Path, ...]


class Entry(NamedTuple):
    """One way to take a lock, and the command that starts its contestant."""

    command: Command
    # What tells the entries of libredlock in a language apart. A peer has None.
    variant: str | None = None
    # The usual retry delay of a peer that polls, for the tables.
    polls: str = ""
    # Replaces that delay.
    retry_ms: int | None = None
    servers: Literal["one", "several", "any"] = "any"
    is_in_summary: bool = True

    @property
    def is_ours(self) -> bool:
        return self.variant is not None

    def runs_on(self, servers: Servers) -> bool:
        return self.servers in ("any", "one" if len(servers.urls) == 1 else "several")


class Servers(NamedTuple):
    """The servers that contestants use."""

    urls: list[str]


class Round(NamedTuple):
    """What one free lock took in a round, in microseconds."""

    elapsed: float
    cpu: float


class ContendedRound(NamedTuple):
    """How the processes of one library shared a lock in a round."""

    waits_ms: list[float]
    locks_per_process: list[int]
    seconds: float
    commands: int


class Contention(NamedTuple):
    """The figures of all those rounds together."""

    median_ms: float
    p99_ms: float
    longest_ms: float
    per_second: float
    commands_per_lock: float

    @staticmethod
    def of(rounds: list[ContendedRound]) -> Contention:
        waits = sorted(wait for one in rounds for wait in one.waits_ms)
        return Contention(
            statistics.median(waits),
            waits[math.ceil(0.99 * len(waits)) - 1],
            waits[-1],
            sum(sum(one.locks_per_process) for one in rounds) / sum(one.seconds for one in rounds),
            sum(one.commands for one in rounds) / len(waits),
        )


# The rounds of each entry in one measurement.
type Results[Result] = dict[Entry, list[Result]]


def cpu_seconds(pid: int) -> float:
    """Returns the CPU time of all threads of a process. Unlike /proc, its clock counts in nanoseconds."""
    clock = ctypes.c_int()
    if error := ctypes.CDLL(None).clock_getcpuclockid(pid, ctypes.byref(clock)):
        raise OSError(error, f"cannot read the CPU time of process {pid}")
    return time.clock_gettime(clock.value)


class Contestant:
    """A running program that follows the protocol of benches/languages. It ends with the stack."""

    def __init__(self, stack: contextlib.ExitStack, entry: Entry, servers: Servers) -> None:
        environment = {
            **{name: value for name, value in os.environ.items() if not name.startswith("REDLOCK_")},
            "REDLOCK_NODES": ",".join(servers.urls),
            # A short stall of the machine must not end the run.
            "REDLOCK_SERVERS": ",".join(f"{url}?timeout=2s" for url in servers.urls),
            "REDLOCK_LIBRARY": str(TARGET / "release/libredlock.so"),
            "BENCH_RETRY_MS": str(entry.retry_ms or ""),
        }
        pipe = subprocess.PIPE
        self.process = subprocess.Popen(entry.command, cwd=ROOT, env=environment, stdin=pipe, stdout=pipe, text=True)
        stack.enter_context(self.process)
        stack.callback(self.process.kill)
        self.library = self.answer(PATIENCE)

    def ask(self, *words: str | float) -> None:
        print(*words, file=self.process.stdin, flush=True)

    def answer(self, seconds: float) -> str:
        """Returns the answer that is due in this many seconds, and ends a program that overruns."""
        assert self.process.stdout
        if not select.select([self.process.stdout], [], [], max(0, seconds + OVERTIME))[0]:
            self.process.kill()
            self.process.wait()
            raise subprocess.TimeoutExpired(self.process.args, seconds + OVERTIME)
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


class Contest:
    """Lets the entries of one language take turns, and remembers their libraries and the rounds that overran."""

    def __init__(self, title: str, *entries: Entry) -> None:
        self.title = title
        self.entries = list(entries)
        self.libraries: dict[Entry, str] = {}
        self.overruns: list[Entry] = []

    def name_of(self, entry: Entry) -> str:
        return self.libraries.get(entry, str(entry.command[-1])) + (entry.variant or "")

    def start(self, stack: contextlib.ExitStack, entry: Entry, servers: Servers) -> Contestant:
        contestant = Contestant(stack, entry, servers)
        self.libraries[entry] = contestant.library
        return contestant

    def take_turns[Result](
        self, entries: list[Entry], play: Callable[[Entry], Result], rounds: int, warm_up: int = 0
    ) -> Results[Result]:
        """A peer repeats a round that overruns, and has no result if it keeps doing so. libredlock gets no second try."""
        results: Results[Result] = {entry: [] for entry in entries}
        overruns: list[Entry] = []
        for number in range(warm_up + rounds):
            # No contestant always goes before another.
            for entry in reversed(entries) if number % 2 else entries:
                while len(results[entry]) <= number and overruns.count(entry) < MOST_OVERRUNS:
                    try:
                        results[entry].append(play(entry))
                    except subprocess.TimeoutExpired:
                        if entry.is_ours:
                            raise
                        overruns.append(entry)
        self.overruns += overruns
        return {entry: played[warm_up:] for entry, played in results.items() if len(played) == warm_up + rounds}

    def measure_free[Result](
        self, servers: Servers, play: Callable[[Contestant, int, float], Result], counts: tuple[int, ...], rounds: int, seconds: float
    ) -> dict[int, Results[Result]]:
        """Returns the results for each count of callers."""
        with contextlib.ExitStack() as stack:
            running = {entry: self.start(stack, entry, servers) for entry in self.entries if entry.runs_on(servers)}

            def turn(callers: int, entry: Entry) -> Result:
                if running[entry].process.returncode is not None:
                    running[entry] = self.start(stack, entry, servers)
                    play(running[entry], callers, WARM_UP_ROUNDS * seconds)
                return play(running[entry], callers, seconds)

            warm_up = min(WARM_UP_ROUNDS, rounds)
            return {callers: self.take_turns(list(running), partial(turn, callers), rounds, warm_up) for callers in counts}

    def measure_contended(self, servers: Servers, seconds: float) -> Results[ContendedRound]:
        entries = []
        for entry in self.entries:
            if entry.runs_on(servers):
                entries += [entry._replace(retry_ms=SHORT_RETRY_MS), entry] if entry.polls else [entry]
        return self.take_turns(entries, partial(self.contend, servers, seconds / CONTENDED_ROUNDS), CONTENDED_ROUNDS)

    def contend(self, servers: Servers, seconds: float, entry: Entry) -> ContendedRound:
        """Each round has new processes, so that the servers count the commands of nobody else."""
        with contextlib.ExitStack() as stack:
            rivals = [self.start(stack, entry, servers) for _ in range(PROCESSES)]
            for rival in rivals:
                rival.lock_freely(1, min(seconds, 0.05))
            before = commands_processed(servers)
            end = time.monotonic() + seconds
            for rival in rivals:
                rival.ask("contended", f"bench/{rivals[0].process.pid}", PAUSE, seconds)
            answers = [list(map(float, rival.answer(end - time.monotonic()).split())) for rival in rivals]
            # Without the first INFO to each server.
            commands = commands_processed(servers) - before - len(servers.urls)
        # A wait that outlasts the round counts, because it may be the longest. Its lock does not, because the rivals had left.
        waits = [1e3 * (got - asked) for times in answers for asked, got in zip(times[::2], times[1::2])]
        return ContendedRound(waits, [sum(got <= seconds for got in times[1::2]) for times in answers], seconds, commands)


def address(url: str) -> tuple[str, int]:
    host, port = url.removeprefix("redis://").split(":")
    return host, int(port)


@contextlib.contextmanager
def connection(url: str) -> Iterator[Callable[[str], str]]:
    """Yields a function that sends a command to the server and returns its reply, which must be a string or a number."""
    with socket.create_connection(address(url), PATIENCE) as opened, opened.makefile(encoding="ascii", newline="") as replies:

        def query(command: str) -> str:
            opened.sendall(f"{command}\r\n".encode())
            if (reply := replies.readline().strip())[:1] not in ("+", ":", "$"):
                sys.exit(f"benches/languages: {url} answers {command} with {reply!r}")
            return replies.read(int(reply[1:]) + 2)[:-2] if reply[0] == "$" else reply[1:]

        yield query


def commands_processed(servers: Servers) -> int:
    """Returns how many commands the servers have run, including those inside scripts."""
    total = 0
    for url in servers.urls:
        with connection(url) as query:
            total += int(re.findall(r"total_commands_processed:(\d+)", query("INFO stats"))[0])
    return total


def cluster_of_three() -> tuple[Servers, list[Servers]]:
    """Starts the cluster of tools/servers, and returns it as one node, and each of its masters."""
    with connection(os.environ["REDLOCK_TEST_CLUSTER"]) as query:
        url = query("URL plain") or sys.exit("benches/languages: a cluster needs version 7 of the server")
    with connection(url) as query:
        addresses = re.findall(r" (\S+:\d+)@", query("CLUSTER NODES"))
    return Servers([url]), [Servers([f"redis://{master}"]) for master in addresses]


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
    command: Command = (OUT / "delay_proxy", str(delay_us), *(url.removeprefix("redis://") for url in servers.urls))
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
        yield for_clients
