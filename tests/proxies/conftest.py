"""The deployments on which the tests run."""

import os
import shutil
import subprocess
import uuid
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
from libredlock import Client

from programs import PATIENCE_S, Program, Programs

KINDS = ["haproxy", "twemproxy", "twemproxy_shards", "envoy", "envoy_cluster", "envoy_routes", "kvrocks"]


@dataclass
class Deployment:
    """`entry` is the program to which clients connect."""

    kind: str
    entry: Program
    prefix: str = ""

    def client(self) -> Client:
        return Client(self.entry.url, key_prefix=self.prefix)

    def life_ms(self, name: str) -> int:
        return int(self.entry.ask("PTTL", self.prefix + name))

    def redlock(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        command = [os.environ["REDLOCK_COMMAND"], f"--prefix={self.prefix}", *arguments]
        variables = {**os.environ, "REDLOCK_SERVERS": self.entry.url}
        return subprocess.run(command, env=variables, capture_output=True, text=True, timeout=PATIENCE_S, check=False)


def deploy(kind: str, programs: Programs) -> Deployment:
    if kind == "haproxy":
        return Deployment(kind, programs.haproxy(programs.redis()))
    if kind == "twemproxy":
        return Deployment(kind, programs.twemproxy([programs.redis()]))
    if kind == "twemproxy_shards":
        return Deployment(kind, programs.twemproxy([programs.redis() for _ in range(3)]), prefix="{locks}:")
    if kind == "envoy":
        return Deployment(kind, programs.envoy([programs.redis()]))
    if kind == "envoy_cluster":
        return Deployment(kind, programs.envoy(programs.cluster()))
    if kind == "envoy_routes":
        return Deployment(kind, programs.envoy_with_routes({"shop:": [programs.redis()]}), prefix="shop:")
    if not shutil.which("kvrocks"):
        pytest.skip("missing: kvrocks")
    return Deployment(kind, programs.kvrocks())


def is_busy(client: Client, name: str, **options: Any) -> bool:
    """Whether one attempt finds the lock taken. Otherwise it is released again."""
    lock = client.lock(name, **options)
    if not lock.acquire(blocking=False):
        return True
    lock.release()
    return False


@pytest.fixture
def programs(tmp_path: Path) -> Iterator[Programs]:
    with Programs(tmp_path) as started:
        yield started


@pytest.fixture(scope="module", params=KINDS)
def deployment(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Deployment]:
    with Programs(tmp_path_factory.mktemp(request.param)) as started:
        yield deploy(request.param, started)


@pytest.fixture
def client(deployment: Deployment) -> Iterator[Client]:
    with deployment.client() as created:
        yield created


@pytest.fixture
def rival(deployment: Deployment) -> Iterator[Client]:
    with deployment.client() as created:
        yield created


@pytest.fixture
def name() -> str:
    return f"job/{uuid.uuid4().hex}"
