"""A plug-in for pytest with which the Python package's own tests run on Windows, except for those that need Unix."""

import contextlib
import ctypes
import inspect
import os
import re
import socket
import sys
from collections.abc import Iterator
from typing import Any, NoReturn, TextIO

import pytest

IS_WINE = sys.platform == "win32" and hasattr(ctypes.windll.ntdll, "wine_get_version")

#: What a test that cannot run on Windows has in its name or its code.
NEEDS_UNIX = re.compile(r'uvloop|os\.fork|SIGALRM|pthread_sigmask|"cc"|"redis-cli"|/proc/')

if IS_WINE:
    # Wine 8 refuses these options, which redis-py sets if Python has them.
    del socket.TCP_KEEPIDLE, socket.TCP_KEEPINTVL, socket.TCP_KEEPCNT


def ask(url: str, *words: object) -> str:
    """Returns a server's reply as redis-cli would print it."""
    import redis

    with redis.Redis.from_url(url, decode_responses=True, protocol=2) as server:
        server.response_callbacks.clear()
        reply: Any = server.execute_command(*words)  # type: ignore[no-untyped-call]
    if isinstance(reply, list):
        return "\n".join(map(str, reply))
    return "" if reply is None else str(reply).strip()


def servers(count: int) -> NoReturn:
    pytest.skip("starts and kills servers of its own")


@contextlib.contextmanager
def own_server() -> Iterator[tuple[TextIO, TextIO]]:
    """Connects to tests/conformance/own-server, which tests/windows/run offers on a port because the script needs Unix."""
    port = os.environ.get("OWN_SERVER_PORT") or pytest.skip("starts and kills a server of its own")
    with socket.create_connection(("127.0.0.1", int(port))) as link, link.makefile("w") as orders, link.makefile() as answers:
        yield orders, answers


def environment(name: str, *packages: str) -> NoReturn:
    pytest.skip("installs packages into a virtual environment with the layout of Unix")


def pytest_plugin_registered(plugin: Any) -> None:
    if getattr(plugin, "__name__", None) == "conftest":
        plugin.ask, plugin.servers, plugin.own_server, plugin.environment = ask, servers, own_server, environment


def pytest_collection_modifyitems(items: list[pytest.Function]) -> None:
    for item in items:
        if NEEDS_UNIX.search(item.name + inspect.getsource(item.function)):
            item.add_marker(pytest.mark.skip("needs Unix"))
        elif IS_WINE and "trio" in item.name:
            item.add_marker(pytest.mark.skip("trio does not start under Wine 8"))
