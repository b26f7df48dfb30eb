"""Plays each situation of situations.toml to each compatibility layer and to its original, on a server or cluster of its own."""

import contextlib
import functools
import os
import runpy
import select
import subprocess
import sys
import tempfile
import time
import tomllib
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import redis
import redis.crc

HERE = Path(__file__).parent
BUILT = Path(os.environ["COMPAT"])
SITUATIONS = tomllib.loads((HERE / "situations.toml").read_text())
FIXTURE = runpy.run_path(f"{HERE}/../conformance/client-servers")
PATIENCE_S = 120
PASSWORD = "secret"
#: A driver's arguments are the library, "original" or "layer", the server's URL, and "server", "cluster" or "url".
DRIVERS = {
    "redis-py": [sys.executable, f"{HERE}/drivers/driver.py"],
    "redis-py-async": [sys.executable, f"{HERE}/drivers/driver.py"],
    "redlock": [sys.executable, f"{HERE}/drivers/driver.py"],
    "redlock-ng": [f"{BUILT}/python-ng/bin/python", f"{HERE}/drivers/driver.py"],
    "redlock-ng-async": [f"{BUILT}/python-ng/bin/python", f"{HERE}/drivers/driver.py"],
    "redlock-rb": ["ruby", f"{HERE}/drivers/driver.rb"],
    "node-redlock-5": ["node", f"{HERE}/drivers/driver.cjs"],
    "node-redlock-4": ["node", f"{HERE}/drivers/driver.cjs"],
    "redsync": [f"{BUILT}/redsync-<side>"],
}


class Program:
    """A process that answers lines with lines."""

    def __init__(self, *command: str) -> None:
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0)

    def tell(self, line: str) -> None:
        assert self.process.stdin
        self.process.stdin.write(f"{line}\n".encode())

    def hear(self) -> str:
        assert self.process.stdout
        assert select.select([self.process.stdout], [], [], PATIENCE_S)[0], "no answer"
        line: bytes = self.process.stdout.readline()
        assert line, "the program has ended"
        return line.decode().strip()


class Stage:
    """The servers and drivers of one situation, which end when the stack is closed."""

    def __init__(self, stack: contextlib.ExitStack, library: str, side: str, situation: dict[str, Any]) -> None:
        is_cluster = situation.get("cluster", False)
        self.stack, self.library, self.names = stack, library, ["job"]
        self.kind = "cluster" if is_cluster else "server"
        ports = self.start_cluster() if is_cluster else self.start_server()
        self.masters = [stack.enter_context(redis.Redis.from_url(f"redis://127.0.0.1:{port}")) for port in ports]
        # The default user accepts any password, until a situation gives it one.
        self.url = f"redis://default:{PASSWORD}@127.0.0.1:{ports[0]}"
        if "url" in situation:
            self.kind, self.url = "url", situation["url"].format(*(f"127.0.0.1:{port}" for port in ports))
        self.driver, self.side = self.start_driver(side), side

    def start_server(self) -> list[str]:
        self.servers = Program(f"{HERE}/../../tools/servers", "serve", "1")
        self.stack.enter_context(self.servers.process)
        return self.servers.hear().split()[:1]

    def start_cluster(self) -> list[str]:
        home = Path(self.stack.enter_context(tempfile.TemporaryDirectory(prefix="redlock-")))
        FIXTURE["make_certificates"](home)
        masters = FIXTURE["start_masters"](self.stack, home, "enable-debug-command yes")
        FIXTURE["await_cluster"](home, *masters)
        return [master["port"] for master in masters.values()]

    def start_driver(self, side: str) -> Program:
        driver = Program(*(word.replace("<side>", side) for word in DRIVERS[self.library]), self.library, side, self.url, self.kind)
        self.stack.enter_context(driver.process)
        self.stack.callback(driver.process.kill)
        assert driver.hear() == "ready"
        return driver

    @functools.cached_property
    def peer(self) -> Program:
        return self.start_driver("original" if self.side == "layer" else "layer")

    @property
    def server(self) -> Any:
        """The server that has the lock's first name."""
        if self.kind == "server":
            return self.masters[0]
        return self.masters[redis.crc.key_slot(self.names[0].encode()) * len(self.masters) // redis.crc.REDIS_CLUSTER_HASH_SLOTS]

    def load(self) -> None:
        """Makes the server load its data slowly, and returns when it has begun."""
        self.await_loading(False)
        self.server.execute_command("DEBUG", "POPULATE", 3000, "filler", 1024)
        # The server answers once for each key.
        self.server.config_set("rdbcompression", "no", "loading-process-events-interval-bytes", 1024, "key-load-delay", 10_000)
        self.server.connection_pool.get_connection().send_command("DEBUG", "RELOAD")
        self.await_loading(True)

    def await_loading(self, is_loading: bool) -> None:
        deadline = time.monotonic() + PATIENCE_S
        while bool(self.server.info("persistence")["loading"]) != is_loading:
            assert time.monotonic() < deadline, "the server does not begin or end loading"
            time.sleep(0.01)

    @property
    def spare_slot(self) -> int:
        """A slot of the lock's master that no lock uses."""
        return int(redis.crc.key_slot(self.names[0].encode())) + 1

    def await_cluster_state(self, state: str) -> None:
        deadline = time.monotonic() + PATIENCE_S
        while self.server.execute_command("CLUSTER INFO")["cluster_state"] != state:
            assert time.monotonic() < deadline, f"the cluster's state does not become {state}"
            time.sleep(0.01)

    def play(self, step: str) -> Iterator[str]:
        """Performs one step, and yields its answer if it has one."""
        match step.split():
            case ["kill" | "restart"]:
                self.servers.tell(f"{step} 0")
                self.servers.hear()
            case ["shutdown"]:
                self.server.shutdown(nosave=True)
            case ["load"]:
                self.load()
            case ["uncover"]:
                self.server.execute_command("CLUSTER DELSLOTS", self.spare_slot)
                self.await_cluster_state("fail")
            case ["cover"]:
                self.server.execute_command("CLUSTER ADDSLOTS", self.spare_slot)
            case ["sleep", seconds]:
                time.sleep(float(seconds))
            case ["names", *names]:
                self.names = names
                self.driver.tell(step)
                assert self.driver.hear() == "ok"
            case ["key"]:
                yield {None: "no key", b"other": "their key"}.get(self.server.get(self.names[0]), "our key")
            case ["connections"]:
                yield "few" if len(self.server.client_list()) < 20 else "many"
            case ["peer", *call]:
                self.peer.tell(" ".join(["names", *self.names]))
                assert self.peer.hear() == "ok"
                self.peer.tell(" ".join(call))
                yield self.peer.hear()
            case [*call, "&"]:
                self.driver.tell(" ".join(call))
            case ["answer"]:
                yield self.driver.hear()
            case words if words[0].isupper():
                self.server.execute_command(*words)
            case _:
                self.driver.tell(step)
                yield self.driver.hear()


def answers(situation: dict[str, Any], library: str, side: str) -> str:
    with contextlib.ExitStack() as stack:
        stage = Stage(stack, library, side, situation)
        return ", ".join(answer for step in situation["steps"] for answer in stage.play(step))


def rows() -> Iterator[Any]:
    for title, situation in SITUATIONS.items():
        for library in DRIVERS:
            row = situation.get(library.removesuffix("-async"), situation.get("all"))
            # RubyGems is the only source of redlock-rb, and the tests take their gems from Debian.
            for side in ["layer"] if library == "redlock-rb" else ["original", "layer"]:
                expected = row[side] if isinstance(row, dict) else row
                if expected != "n/a":
                    yield pytest.param(situation, library, side, expected, id=f"{title}/{library}/{side}")


@pytest.mark.parametrize(("situation", "library", "side", "expected"), list(rows()))
def test_a_library_answers_as_the_table_says(situation: dict[str, Any], library: str, side: str, expected: str) -> None:
    found = answers(situation, library, side)
    assert found == expected, f"it answered: {found}"
