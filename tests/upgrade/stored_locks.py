"""Lets the last release's CLI take every type of lock, which today's must respect, inspect and release. Then they swap.

`exchange` runs this file as a program under `tools/servers`, with the path of the release's CLI. It prints its results as JSON.
"""

import json
import os
import socket
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path
from urllib.parse import urlsplit

from release import ROOT, TODAYS_CLI, Release, Result

BUSY = 1
# An hour in microseconds, the unit of fencing tokens.
FENCE_LEAD = 3_600_000_000


@dataclass(frozen=True)
class LockType:
    """In these options, NAME stands for the name of the lock."""

    options: str = ""
    holder_count: int = 1
    # The arguments with which another client must be refused.
    rival: str = "NAME"


LOCK_TYPES = {
    "a plain lock": LockType(),
    "a multi-lock": LockType("--and {NAME}:second", rival="{NAME}:second"),
    "a read lock": LockType("--shared", holder_count=2),
    "a semaphore": LockType("--limit 2", holder_count=2, rival="--limit 2 NAME"),
    "a minimum hold time": LockType("--min-hold 5m"),
}


class MismatchError(Exception):
    """A client has not understood what the other one has stored."""


@dataclass(frozen=True)
class Client:
    program: Path
    servers: str
    prefix: str = ""

    def call(self, line: str, status: int = 0) -> str:
        """Runs a command, which must exit with this status. Returns its output."""
        options = ["--config=/dev/null", "--node-timeout=5s", f"--server={self.servers}", f"--prefix={self.prefix}"]
        done = subprocess.run([self.program, *options, *line.split()], capture_output=True, text=True, timeout=60, check=False)
        if done.returncode != status:
            raise MismatchError(f"{self.program} {line} has exited with {done.returncode} instead of {status}\n{done.stdout}{done.stderr}")
        return done.stdout.strip()

    def lock(self, arguments: str) -> str:
        """The wait allows for releases that some node has not received yet, and for servers that have just started."""
        return self.call(f"lock --ttl 5m --wait 10s {arguments}")


def hand_over(holder: Client, other: Client, lock_type: LockType, name: str) -> None:
    options, rival = (text.replace("NAME", name) for text in (lock_type.options, lock_type.rival))
    tokens = [holder.lock(f"{options} {name}") for _ in range(lock_type.holder_count)]
    other.call(f"lock --ttl 5m {rival}", BUSY)

    seen = [entry["token"] for entry in json.loads(other.call(f"status --json {name}"))["holders"]]
    if not set(tokens) <= set(seen):
        raise MismatchError(f"the inspection shows the holders {seen} instead of {tokens}")

    for token in tokens:
        other.call(f"extend --ttl 6m {name} {token}")
        other.call(f"unlock {name} {token}")
    if "--min-hold" in options:
        for client in holder, other:
            client.call(f"lock --ttl 5m {name}", BUSY)
        other.call(f"unlock {name} redlock-resting")
    holder.lock(rival)


def continue_fencing(holder: Client, other: Client, name: str) -> None:
    """A counter starts from the server's clock. It is set ahead here, or a client that misses it would pass too."""
    token, fence = holder.lock(f"--fence {name}").split()
    other.call(f"lock --ttl 5m --fence {name}", BUSY)

    ahead = int(fence) + FENCE_LEAD
    counter = f"{{{holder.prefix}{name}}}:redlock-fence"
    for url in holder.servers.split(","):
        subprocess.run(["redis-cli", "-c", "-u", url, "SET", counter, str(ahead), "PX", "600000"], capture_output=True, check=True)

    other.call(f"unlock {name} {token}")
    _, next_fence = other.lock(f"--fence {name}").split()
    if int(next_fence) <= ahead:
        raise MismatchError(f"the fencing token {next_fence} is not larger than the stored {ahead}")


def cluster_url() -> str:
    address = urlsplit(os.environ["REDLOCK_TEST_CLUSTER"])
    with socket.create_connection((address.hostname, address.port or 0)) as connection:
        connection.sendall(b"URL plain\r\n")
        return connection.makefile().readline().strip().removeprefix("+")


def check_all(last_cli: Path) -> Iterator[Result]:
    """The additional keys of a lock have other names in a cluster, so that is a deployment of its own."""
    nodes = os.environ["REDLOCK_NODES"]
    deployments = {
        "one server": Client(TODAYS_CLI, nodes.split(",")[0] + "/1", prefix="locks:"),
        "three nodes": Client(TODAYS_CLI, nodes),
        "a cluster": Client(TODAYS_CLI, cluster_url()),
    }
    for deployment, today in deployments.items():
        last = replace(today, program=last_cli)
        for version, holder, other in ("last", last, today), ("today", today, last):
            for number, subject in enumerate([*LOCK_TYPES, "a fencing token"]):
                name, failure = f"{version}-{number}", None
                try:
                    if subject in LOCK_TYPES:
                        hand_over(holder, other, LOCK_TYPES[subject], name)
                    else:
                        continue_fencing(holder, other, name)
                except MismatchError as mismatch:
                    failure = str(mismatch)
                yield Result(f"{subject} of {'the last release' if holder is last else 'this version'} on {deployment}", failure)


def exchange(release: Release) -> list[Result]:
    output = subprocess.check_output([ROOT / "tools/servers", "run", "3", "--", sys.executable, __file__, release.programs["redlock"]])
    return [Result(*fields) for fields in json.loads(output)]


if __name__ == "__main__":
    print(json.dumps([(result.name, result.failure) for result in check_all(Path(sys.argv[1]))]))
