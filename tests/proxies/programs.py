"""Starts servers and proxies on loopback."""

import contextlib
import json
import os
import runpy
import socket
import subprocess
import time
from collections.abc import Callable, Iterator
from pathlib import Path

FIXTURE = runpy.run_path(str(Path(__file__).parents[1] / "conformance/client-servers"))
HOST = "127.0.0.1"
PATIENCE_S = 60
ENVOY_FILTER = "envoy.filters.network.redis_proxy"
ENVOY_TYPES = "type.googleapis.com/envoy.extensions.filters.network.redis_proxy.v3."


def wait_for(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + PATIENCE_S
    while not condition():
        assert time.monotonic() < deadline, "the condition has not come true"
        time.sleep(0.05)


def reserve_ports() -> Iterator[int]:
    """Yields free TCP ports. As in tests/support, a block of 20 is reserved by the UDP port with its first number."""
    with contextlib.ExitStack() as reservations:
        for first in range(20_000, 32_000, 20):
            reservation = reservations.enter_context(socket.socket(type=socket.SOCK_DGRAM))
            with contextlib.suppress(OSError):
                reservation.bind((HOST, first))
                for port in range(first, first + 20):
                    socket.create_server((HOST, port)).close()
                    yield port


PORTS = reserve_ports()


class Program:
    """A server or a proxy. Its output appears in the report of a test that fails."""

    def __init__(self, port: int, command: list[str]) -> None:
        self.port = port
        self.address = f"{HOST}:{port}"
        # A busy machine must not look like an outage.
        self.url = f"redis://{self.address}?timeout=5s"
        self._command = command
        self._process = subprocess.Popen(command)

    def ask(self, *words: object) -> str:
        command = ["redis-cli", "-h", HOST, "-p", str(self.port), *map(str, words)]
        return subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE_S, check=False).stdout.strip()

    def is_serving(self) -> bool:
        assert self._process.poll() is None, f"{self._command[0]} has ended"
        return self.ask("EXISTS", "ready").startswith(("0", "CLUSTERDOWN"))

    def kill(self) -> None:
        self._process.kill()
        self._process.wait()

    def start_again(self) -> None:
        self._process = subprocess.Popen(self._command)
        wait_for(self.is_serving)


class Programs(contextlib.ExitStack):
    """Starts programs with their files in one directory, and kills them at the end of its `with` statement."""

    def __init__(self, directory: Path) -> None:
        super().__init__()
        self._directory = directory

    def redis(self, *settings: str) -> Program:
        port = next(PORTS)
        lines = [f"bind {HOST}", f"port {port}", f"dir {self._directory}", "save ''", "loglevel warning", *settings]
        return self._start(port, os.environ.get("REDIS_SERVER", "redis-server"), self._write(port, lines))

    def cluster(self) -> list[Program]:
        """Three masters, each of which serves its slots even while another is down."""
        settings = ["cluster-enabled yes", "cluster-require-full-coverage no", FIXTURE["plain_cluster_bus"]()]
        buses = [next(PORTS) for _ in range(3)]
        masters = [self.redis(*settings, f"cluster-port {bus}", f"cluster-config-file {bus}.nodes") for bus in buses]

        for number, master in enumerate(masters):
            master.ask("CLUSTER", "ADDSLOTSRANGE", 16384 * number // 3, 16384 * (number + 1) // 3 - 1)
            master.ask("CLUSTER", "MEET", HOST, masters[number - 1].port, buses[number - 1])
        ready = {"cluster_state:ok", "cluster_slots_ok:16384"}
        wait_for(lambda: all(ready <= set(master.ask("CLUSTER", "INFO").split()) for master in masters))
        return masters

    def kvrocks(self) -> Program:
        port = next(PORTS)
        lines = [f"bind {HOST}", f"port {port}", f"dir {self._directory}", "workers 2"]
        return self._start(port, "kvrocks", "-c", self._write(port, lines))

    def haproxy(self, server: Program) -> Program:
        port = next(PORTS)
        lines = ["global", "maxconn 100", "listen redis", "mode tcp", f"bind {HOST}:{port}", f"server redis {server.address}"]
        lines += [f"timeout {kind} 60s" for kind in ("connect", "client", "server")]
        return self._start(port, "haproxy", "-db", "-f", self._write(port, lines))

    def twemproxy(self, servers: list[Program], connections: int = 1, *, has_tags: bool = True) -> Program:
        port = next(PORTS)
        lines = ["locks:", f"  listen: {HOST}:{port}", "  redis: true"]
        lines += ['  hash_tag: "{}"'] if has_tags else []
        lines += [f"  server_connections: {connections}", "  servers:"]
        lines += [f"   - {server.address}:1" for server in servers]
        statistics = [f"--stats-addr={HOST}", f"--stats-port={next(PORTS)}"]
        return self._start(port, "nutcracker", "--verbose=3", *statistics, "-c", self._write(port, lines))

    def envoy(self, servers: list[Program], password: str = "") -> Program:
        """Several servers must form a cluster. `password` is theirs, and clients of the proxy need none."""
        login = {"@type": ENVOY_TYPES + "RedisProtocolOptions", "auth_password": {"inline_string": password}}
        upstream = envoy_upstream("redis", servers)
        upstream["typed_extension_protocol_options"] = {ENVOY_FILTER: login} if password else {}
        if len(servers) > 1:
            defaults = {"@type": "type.googleapis.com/google.protobuf.Struct", "value": {}}
            upstream["cluster_type"] = {"name": "envoy.clusters.redis", "typed_config": defaults}
            upstream["lb_policy"] = "CLUSTER_PROVIDED"

        envoy = self._spawn_envoy({"catch_all_route": {"cluster": "redis"}}, [upstream])
        wait_for(envoy.is_serving)
        return envoy

    def envoy_with_routes(self, routes: dict[str, list[Program]], catch_all: list[Program] | None = None) -> Program:
        """Spreads the keys with each prefix over its standalone servers, which may be down or none."""
        upstreams = [envoy_upstream(f"route{number}", servers) for number, servers in enumerate(routes.values())]
        table: dict[str, object] = {"routes": [{"prefix": one, "cluster": f"route{number}"} for number, one in enumerate(routes)]}
        if catch_all is not None:
            upstreams.append(envoy_upstream("others", catch_all))
            table["catch_all_route"] = {"cluster": "others"}

        envoy = self._spawn_envoy(table, upstreams)
        wait_for(lambda: envoy.ask("PING") == "PONG")
        return envoy

    def _spawn_envoy(self, routes: dict[str, object], upstreams: list[dict[str, object]]) -> Program:
        port = next(PORTS)
        proxy = {
            "@type": ENVOY_TYPES + "RedisProxy",
            "stat_prefix": "redis",
            "settings": {"op_timeout": "5s", "enable_redirection": True, "enable_hashtagging": True},
            "prefix_routes": routes,
        }
        listener = {**envoy_address(port), "filter_chains": [{"filters": [{"name": ENVOY_FILTER, "typed_config": proxy}]}]}
        settings = json.dumps({"static_resources": {"listeners": [listener], "clusters": upstreams}})
        return self._spawn(port, "envoy", "--config-yaml", settings, "--concurrency", "1", "--disable-hot-restart", "-l", "error")

    def _write(self, port: int, lines: list[str]) -> str:
        path = self._directory / f"{port}.conf"
        path.write_text("\n".join(lines) + "\n")
        return str(path)

    def _start(self, port: int, *command: str) -> Program:
        program = self._spawn(port, *command)
        wait_for(program.is_serving)
        return program

    def _spawn(self, port: int, *command: str) -> Program:
        program = Program(port, list(command))
        self.callback(program.kill)
        return program


def envoy_upstream(name: str, servers: list[Program]) -> dict[str, object]:
    endpoints = [{"endpoint": envoy_address(server.port)} for server in servers]
    members = {"cluster_name": name, "endpoints": [{"lb_endpoints": endpoints}]}
    return {"name": name, "lb_policy": "MAGLEV", "load_assignment": members}


def envoy_address(port: int) -> dict[str, object]:
    return {"address": {"socket_address": {"address": HOST, "port_value": port}}}
