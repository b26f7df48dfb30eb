"""Slow connections to the first server, for tests of the default timeouts. tests/conformance/README.md describes them."""

import os
import socket
import sys
from urllib.parse import urlsplit

import pytest
from patient import sitecustomize


def _ask(command: str) -> int:
    address = urlsplit(os.environ.get("REDLOCK_TEST_NETWORK") or pytest.skip("needs tools/servers"))
    with socket.create_connection((address.hostname, address.port)) as connection, connection.makefile() as replies:
        connection.sendall(f"{command}\r\n".encode())
        return int(replies.readline().removeprefix(":"))


class Proxy:
    """Until the end of the test, new clients also keep their timeouts, which the fixture would otherwise raise."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, round_trip_ms: int = 0) -> None:
        # A worker of xdist has also loaded that file at its start, under another name.
        for module in sitecustomize, sys.modules.get("sitecustomize", sitecustomize):
            monkeypatch.setattr(module, "ROOM_MS", 0, raising=False)
        self._port = _ask(f"PROXY {round_trip_ms}")
        self.url = f"redis://127.0.0.1:{self._port}"

    def pause(self, ms: int) -> None:
        _ask(f"PAUSE {self._port} {ms}")
