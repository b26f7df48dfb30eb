"""The servers and the processes of one test."""

import contextlib
import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
import redis

ROOT = Path(__file__).parents[2]
URL = os.environ["REDLOCK_NODES"]
PATIENCE_S = 120


class Site:
    """An empty server, and a directory in which copies of an application run."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.server = redis.Redis.from_url(URL, decode_responses=True)
        self.server.flushall()
        self.server.config_resetstat()
        self._processes: list[subprocess.Popen[bytes]] = []
        # A busy machine must not look like an outage.
        self.variables = {**os.environ, "REDIS_URL": URL, "REDLOCK_SERVERS": f"{URL}?timeout=5s", "PYTHONUNBUFFERED": "1"}

    def write(self, name: str, text: str) -> None:
        path = self.directory / name
        path.parent.mkdir(exist_ok=True)
        path.write_text(text)

    def run(self, *command: str) -> str:
        """Runs a command to its end. Returns what it prints."""
        done = subprocess.run(command, cwd=self.directory, env=self.variables, capture_output=True, text=True, timeout=900, check=False)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def start(self, *command: str) -> subprocess.Popen[bytes]:
        """Starts a command that runs until the test ends. What it prints appears in `lines` and `errors`."""
        with (self.directory / "output").open("a") as output, (self.directory / "errors").open("a") as errors:
            process = subprocess.Popen(command, cwd=self.directory, env=self.variables, stdout=output, stderr=errors, start_new_session=True)
        self._processes.append(process)
        return process

    def join(self, process: subprocess.Popen[bytes], status: int = 0) -> None:
        """Waits for a command that is meant to end early, with this exit status."""
        assert process.wait(PATIENCE_S) == status
        self._processes.remove(process)

    def lines(self) -> list[str]:
        return (self.directory / "output").read_text().splitlines()

    def errors(self) -> str:
        path = self.directory / "errors"
        return path.read_text(errors="replace") if path.exists() else ""

    def wait_for(self, condition: Callable[[], bool]) -> None:
        deadline = time.monotonic() + PATIENCE_S
        while not condition():
            assert all(process.poll() is None for process in self._processes), "a process has ended"
            assert time.monotonic() < deadline, f"still waiting, after {self.lines()}"
            time.sleep(0.1)

    def stop(self) -> None:
        for process in self._processes:
            if process.poll() is None:
                os.killpg(process.pid, signal.SIGKILL)
                process.wait()
        self.server.close()
        # pytest shows this if the test has failed.
        sys.stderr.write(self.errors())


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Site]:
    created = Site(tmp_path)
    yield created
    created.stop()


class Server:
    """A server or a Sentinel. Like a real service, it keeps its data and its rewritten configuration through a restart."""

    def __init__(self, site: Site, port: int, settings: str, *arguments: str) -> None:
        self.port = port
        self.url = f"redis://127.0.0.1:{port}"
        self.client = redis.Redis.from_url(self.url, decode_responses=True)
        home = site.directory / str(port)
        site.write(f"{port}/redis.conf", f"port {port}\nbind 127.0.0.1\ndir {home}\nlogfile log\n{settings}\n")
        self._site = site
        self._command = (os.environ.get("REDIS_SERVER", "redis-server"), str(home / "redis.conf"), *arguments)
        self._process = site.start(*self._command)

    def info(self) -> dict[str, Any]:
        """Returns nothing while the server starts, or when a Sentinel closes its connections."""
        with contextlib.suppress(redis.ConnectionError):
            return dict(self.client.info())
        return {}

    def is_linked(self) -> bool:
        return self.info().get("master_link_status") == "up"

    def start_again(self) -> None:
        self._site.join(self._process)
        self._process = self._site.start(*self._command)

    def stop(self) -> None:
        self._process.terminate()
        self._process.wait(PATIENCE_S)

    def restart(self) -> None:
        self.stop()
        self.start_again()
        self._site.wait_for(self.is_linked)


@pytest.fixture
def ports() -> Iterator[list[int]]:
    """Six ports that stay reserved while their servers are down."""
    with subprocess.Popen([ROOT / "tools/servers", "serve", "6"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as owner:
        assert owner.stdout
        reserved = [int(owner.stdout.readline().split()[0]) for _ in range(6)]
        for number in range(6):
            print("kill", number, file=owner.stdin, flush=True)
            owner.stdout.readline()
        yield reserved
