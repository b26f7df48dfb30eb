"""Uses the programs that install-from-sources has built in the given directory, on the first server in REDLOCK_NODES."""

import ctypes
import os
import signal
import socket
import subprocess
import sys
import time
import urllib.request
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

PATIENCE = 20
BUILT = sys.argv[1]
SERVER = os.environ["REDLOCK_NODES"].split(",")[0]


def output(*command: str) -> str:
    return subprocess.run(command, check=True, capture_output=True, text=True).stdout.strip()


def redis(*command: str) -> str:
    return output("redis-cli", "-u", SERVER, *command)


def until(what: str, condition: Callable[[], bool], limit: float = PATIENCE) -> None:
    deadline = time.monotonic() + limit
    while not condition():
        assert time.monotonic() < deadline, f"timeout while waiting until {what}"
        time.sleep(0.01)


class Service:
    """A copy of the README's service."""

    def __init__(self) -> None:
        variables = {**os.environ, "REDLOCK_SERVERS": f"{SERVER}?timeout=2s"}
        self.process = subprocess.Popen([f"{BUILT}/shop"], env=variables, stdout=subprocess.PIPE, text=True)
        self.port = int(self.line().rsplit(":", 1)[1])

    def line(self) -> str:
        assert self.process.stdout
        return str(self.process.stdout.readline())

    def ship(self) -> bytes:
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with opener.open(f"http://127.0.0.1:{self.port}/ship/1", b"", PATIENCE) as reply:
            return bytes(reply.read())

    def call(self) -> socket.socket:
        caller = socket.create_connection(("127.0.0.1", self.port))
        caller.sendall(b"POST /ship/1 HTTP/1.1\r\nHost: localhost\r\nContent-Length: 0\r\n\r\n")
        return caller

    def stop(self, by: signal.Signals) -> None:
        self.process.send_signal(by)
        assert self.process.wait(PATIENCE) == 0


def check_services(services: list[Service]) -> None:
    services.append(Service())
    assert services[0].line().startswith("leading")
    services.append(Service())
    term = redis("GET", "scheduler")

    begun = time.monotonic()
    with ThreadPoolExecutor() as pool:
        assert list(pool.map(Service.ship, services)) == [b"shipped order 1"] * 2
    assert time.monotonic() - begun >= 2, "both handlers worked at the same time"

    callers = [service.call() for service in services * 10]
    until("a handler has the lock", lambda: redis("EXISTS", "orders/1") == "1")
    for caller in callers:
        caller.close()
    # The handlers would take 20 seconds, and an abandoned key 10.
    assert services[1].ship() == b"shipped order 1"
    assert redis("EXISTS", "orders/1") == "0"

    assert redis("GET", "scheduler") == term
    services[0].stop(signal.SIGTERM)
    assert redis("GET", "scheduler") != term, "the leader has left its key"
    assert services[1].line().startswith("leading")
    services[1].stop(signal.SIGINT)
    until("the last leader has released its lock", lambda: redis("EXISTS", "scheduler") == "0", limit=5)


def check_without_server() -> None:
    with socket.socket() as nobody:
        nobody.bind(("127.0.0.1", 0))
        variables = {**os.environ, "REDLOCK_SERVERS": f"redis://127.0.0.1:{nobody.getsockname()[1]}"}
        ended = subprocess.run([f"{BUILT}/shop"], env=variables, capture_output=True, text=True, timeout=PATIENCE, check=False)
    assert ended.returncode != 0 and "refused" in ended.stderr, ended.stderr


def check_plugin() -> None:
    plugin = f"{BUILT}/libplugin.so"
    assert "libredlock" not in output("readelf", "-d", plugin), "the plugin has the soname of the C library"
    assert " redlock_" not in output("nm", "-D", "--defined-only", plugin), "the plugin exports the C functions"

    certificate, key = os.path.abspath("server.crt"), os.path.abspath("server.key")
    output("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=127.0.0.1", "-keyout", key, "-out", certificate)
    with socket.create_server(("127.0.0.1", 0)) as reserved:
        port = str(reserved.getsockname()[1])
    settings = {"tls-cert-file": certificate, "tls-key-file": key, "tls-auth-clients": "no", "tls-port": port}
    for name, value in settings.items():
        assert redis("CONFIG", "SET", name, value) == "OK", name
    os.environ.update(REDLOCK_SERVERS=f"rediss://127.0.0.1:{port}?timeout=2s", CA_FILE=certificate)
    locks = ctypes.CDLL(plugin).plugin_locks
    locks.restype = ctypes.c_bool
    assert locks(), "the plugin could not lock over TLS"


def main() -> None:
    # A service that never prints its next line must not hang the suite.
    signal.signal(signal.SIGALRM, signal.default_int_handler)
    signal.alarm(10 * PATIENCE)
    services: list[Service] = []
    try:
        check_services(services)
    finally:
        for service in services:
            service.process.kill()
    check_without_server()
    check_plugin()


if __name__ == "__main__":
    main()
