"""The cluster that the scenarios share. tests/conformance/README.md describes it."""

import os
import socket
from urllib.parse import urlsplit

import pytest


def _ask(command: str) -> str:
    address = urlsplit(os.environ.get("REDLOCK_TEST_CLUSTER") or pytest.skip("needs tools/servers"))
    with socket.create_connection((address.hostname, address.port)) as connection, connection.makefile() as replies:
        connection.sendall(f"{command}\r\n".encode())
        reply = replies.readline().strip()
    assert reply.startswith(("+", ":")), reply
    return reply[1:]


class Cluster:
    """Has the cluster's URL, and stands in for a connection to the master of each key."""

    def __init__(self, kind: str) -> None:
        self.url = _ask(f"URL {kind}") or pytest.skip("the server cannot form such a cluster")

    def exists(self, name: str) -> int:
        return int(_ask(f"EXISTS {name}"))

    def pttl(self, name: str) -> int:
        return int(_ask(f"PTTL {name}"))

    def delete(self, name: str) -> int:
        return int(_ask(f"DEL {name}"))
