"""Plays each situation of situations.toml to each compatibility layer and to its original, on a server of its own."""

from __future__ import annotations

import contextlib
import os
import select
import subprocess
import sys
import time
import tomllib
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import redis

HERE = Path(__file__).parent
BUILT = Path(os.environ["COMPAT"])
SITUATIONS = tomllib.loads((HERE / "situations.toml").read_text())
PATIENCE_S = 120
PASSWORD = "secret"
#: A driver's arguments are the library, "original" or "layer", and the server's URL.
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


def play(step: str, driver: Program, servers: Program, server: Any) -> Iterator[str]:
    """Performs one step, and yields its answer if it has one."""
    match step.split():
        case ["kill" | "restart"]:
            servers.tell(f"{step} 0")
            servers.hear()
        case ["sleep", seconds]:
            time.sleep(float(seconds))
        case ["key"]:
            yield {None: "no key", b"other": "their key"}.get(server.get("job"), "our key")
        case ["connections"]:
            yield "few" if len(server.client_list()) < 20 else "many"
        case [*call, "&"]:
            driver.tell(" ".join(call))
        case ["answer"]:
            yield driver.hear()
        case words if words[0].isupper():
            server.execute_command(*words)
        case _:
            driver.tell(step)
            yield driver.hear()


def answers(steps: list[str], library: str, side: str) -> str:
    with contextlib.ExitStack() as stack:
        servers = Program(f"{HERE}/../../tools/servers", "serve", "1")
        stack.enter_context(servers.process)
        address = f"127.0.0.1:{servers.hear().split()[0]}"
        server = stack.enter_context(redis.Redis.from_url(f"redis://{address}"))
        # The default user accepts any password, until a situation gives it one.
        url = f"redis://default:{PASSWORD}@{address}"
        driver = Program(*(word.replace("<side>", side) for word in DRIVERS[library]), library, side, url)
        stack.enter_context(driver.process)
        stack.callback(driver.process.kill)
        assert driver.hear() == "ready"
        return ", ".join(answer for step in steps for answer in play(step, driver, servers, server))


def rows() -> Iterator[Any]:
    for title, situation in SITUATIONS.items():
        for library in DRIVERS:
            row = situation.get(library.removesuffix("-async"), situation.get("all"))
            # RubyGems is the only source of redlock-rb, and the tests take their gems from Debian.
            for side in ["layer"] if library == "redlock-rb" else ["original", "layer"]:
                expected = row[side] if isinstance(row, dict) else row
                if expected != "n/a":
                    yield pytest.param(situation["steps"], library, side, expected, id=f"{title}/{library}/{side}")


@pytest.mark.parametrize(("steps", "library", "side", "expected"), list(rows()))
def test_a_library_answers_as_the_table_says(steps: list[str], library: str, side: str, expected: str) -> None:
    found = answers(steps, library, side)
    assert found == expected, f"it answered: {found}"
