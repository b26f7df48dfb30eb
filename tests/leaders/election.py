"""A server, and the copies of an application that compete on it."""

import contextlib
import os
import socket
import subprocess
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from urllib.parse import urlsplit

import redis

from recipes import ROOT, Recipe

NAME = "scheduler"
PATIENCE_S = 60
RESTART_S = 1


class Candidate:
    """One copy of the application, which reaches the server through a proxy of its own."""

    def __init__(self, command: list[str], directory: Path, port: int, ttl_s: int) -> None:
        self.port = port
        self.log = directory / f"{port}.log"
        self.is_stopped = False
        self._command, self._directory = command, directory
        # A busy machine must not look like an outage.
        self._variables = {"REDLOCK_SERVERS": f"redis://app:secret@127.0.0.1:{port}?timeout=5s", "REDLOCK_TTL": f"{ttl_s}s"}
        #: It has a new process ID after each restart.
        self.pids: list[int] = []
        self.start()

    def start(self) -> None:
        variables = {**os.environ, **self._variables}
        with (self._directory / "jobs").open("a") as jobs, self.log.open("a") as log:
            self.process = subprocess.Popen(
                self._command, cwd=self._directory, env=variables, stdin=subprocess.DEVNULL, stdout=jobs, stderr=log
            )
        self.pids.append(self.process.pid)

    def stop(self) -> None:
        self.is_stopped = True
        self.process.terminate()

    def has_ended(self) -> bool:
        return self.process.poll() is not None


class Election:
    """Starts candidates, acts as their service manager, and reads which of them has run each job."""

    def __init__(self, recipe: Recipe, directory: Path, server: str, network: str) -> None:
        self.recipe = recipe
        self.server = redis.Redis.from_url(server, decode_responses=True, socket_timeout=PATIENCE_S)
        self.busy, self.outage, self.record = directory / "busy", directory / "outage", directory / "jobs"
        self.candidates: list[Candidate] = []
        self._directory, self._network = directory, urlsplit(network)
        self._restarts = False
        self.record.touch()
        self.allow_login(True)

    def start_two(self, ttl_s: int) -> tuple[Candidate, Candidate]:
        """Returns a leader that has begun a job, and a standby that is waiting."""
        leader = self._start(ttl_s)
        self.wait_until("the first job begins", lambda: leader in self.jobs())
        standby = self._start(ttl_s)
        self.wait_until("the standby waits", lambda: self.server.exists(f"{NAME}:redlock-queue") == 1)
        return leader, standby

    def _start(self, ttl_s: int) -> Candidate:
        self.candidates.append(Candidate(self.recipe.command, self._directory, self._ask_network("PROXY 0"), ttl_s))
        return self.candidates[-1]

    def expect(self, *events: str) -> None:
        """From now on, restarts a process that fails, if its recipe relies on that after one of these events."""
        self._restarts = any(event in self.recipe.exits_after for event in events)

    def allow_login(self, is_allowed: bool) -> None:
        self.server.acl_setuser("app", enabled=is_allowed, passwords=["+secret"], keys=["*"], channels=["*"], commands=["+@all"])
        if not is_allowed:
            self.server.client_kill_filter(user="app")

    @contextlib.contextmanager
    def cut_off(self, candidate: Candidate) -> Iterator[None]:
        self._ask_network(f"PAUSE {candidate.port} 3600000")
        yield
        self._ask_network(f"PAUSE {candidate.port} 0")

    def _ask_network(self, command: str) -> int:
        with socket.create_connection((self._network.hostname, self._network.port or 0), PATIENCE_S) as connection:
            connection.sendall(f"{command}\n".encode())
            return int(connection.makefile().readline().removeprefix(":"))

    def jobs(self) -> list[Candidate]:
        """Returns who has begun each job so far. Fails if one began before the previous one had ended."""
        # The last line may still be incomplete.
        lines = self.record.read_text().split("\n")[:-1]
        pids = [int(line.split()[1]) for line in lines[::2]]
        orderly = [f"{event} {pid}" for pid in pids for event in ("begins", "ends")]
        assert lines == orderly[: len(lines)], "a job was cut short, or two have overlapped"
        owners = {pid: candidate for candidate in self.candidates for pid in candidate.pids}
        return [owners[pid] for pid in pids]

    def wait_for_jobs(self, count: int, *candidates: Candidate) -> None:
        """Waits until these candidates have begun so many further jobs."""
        before = len(self.jobs())
        self.wait_until(f"{count} more jobs begin", lambda: sum(one in candidates for one in self.jobs()[before:]) >= count)

    def wait_until(self, what: str, condition: Callable[[], bool], limit_s: float = PATIENCE_S) -> None:
        deadline = time.monotonic() + limit_s
        while not condition():
            assert time.monotonic() < deadline, f"waited {limit_s} s in vain until {what}"
            self.run_for(0.1)

    def run_for(self, seconds: float) -> None:
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            time.sleep(0.1)
            for candidate in self.candidates:
                if candidate.has_ended() and not candidate.is_stopped:
                    status = candidate.process.returncode
                    assert self._restarts and status > 0, f"a process has ended by itself, with the status {status}"
                    time.sleep(RESTART_S)
                    candidate.start()

    def end(self) -> None:
        """Kills the candidates, and prints their output, which pytest shows after a failure."""
        for candidate in self.candidates:
            candidate.process.kill()
            candidate.process.wait()
            print(f"The log of {candidate.pids}:\n{candidate.log.read_text()}")
        print(f"The jobs:\n{self.record.read_text()}")
        self.server.close()


@contextlib.contextmanager
def election_of(recipe: Recipe, directory: Path) -> Iterator[Election]:
    # The server and its proxies last until the input of this command ends.
    command = [str(ROOT / "tools/servers"), "run", "1", "--", "sh", "-c", 'echo "$REDLOCK_NODES $REDLOCK_TEST_NETWORK"; cat']
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as servers:
        assert servers.stdout
        election = Election(recipe, directory, *servers.stdout.readline().split())
        try:
            yield election
        finally:
            election.end()
