"""Existing clients of redis-py: the table in tests/conformance/clients.json, and the settings that only redis-py has."""

import asyncio
import contextlib
import json
import os
import re
import runpy
import shutil
import ssl
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any
from unittest import mock

import fakeredis
import pytest
import redis
import redis.asyncio
from conftest import ROOT, ask, environment, until

from libredlock import AsyncClient, Client, ConfigError, NoQuorumError, RedlockError, testing
from libredlock.compat.redis_py import AsyncLock, Lock, UnreachableError
from libredlock.compat.redlock import RedLock
from libredlock.compat.redlock_ng import Redlock

CASES = json.loads((ROOT / "tests/conformance/clients.json").read_text())["cases"]
#: What redis-py calls the settings of the table.
NAMES = {
    "path": "unix_socket_path",
    "tls": "ssl",
    "tls_ca_file": "ssl_ca_certs",
    "tls_ca_pem": "ssl_ca_data",
    "tls_cert_file": "ssl_certfile",
    "tls_key_file": "ssl_keyfile",
    "tls_key_password": "ssl_password",
    "address_map": "address_remap",
}
#: The settings that it does not have.
MISSING = {"prefix", "tls_cert_pem"}


@pytest.fixture(scope="module")
def values() -> Iterator[dict[str, Any]]:
    command = [sys.executable, ROOT / "tests/conformance/client-servers"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        yield json.loads(process.stdout.readline())


def filled(template: Any, values: dict[str, Any]) -> Any:
    """Replaces the placeholders in a part of the table."""
    text = re.sub(r'"\$\{([\w.]+)\}"', lambda found: json.dumps(values[found[1]]), json.dumps(template))
    return json.loads(re.sub(r"\$\{([\w.]+)\}", lambda found: str(values[found[1]]), text))


class Provider(redis.CredentialProvider):
    def __init__(self, username: str, password: str) -> None:
        self.login = username, password

    def get_credentials(self) -> tuple[str, str]:
        return self.login


def build(package: Any, settings: dict[str, Any]) -> Any:
    """Returns a client of ``redis`` or ``redis.asyncio``."""
    given = {NAMES.get(name, name): value for name, value in settings.items()}
    kind = given.pop("kind", "plain")
    if given.pop("tls_verify", True) is False:
        given["ssl_cert_reqs"] = None
    if "provider" in given:
        given["credential_provider"] = Provider(**given.pop("provider"))
    if "address_remap" in given:
        given["address_remap"] = lambda address: address
    if kind == "double":
        return (fakeredis.FakeRedis if package is redis else fakeredis.FakeAsyncRedis)(**given)
    if kind == "cluster":
        return package.RedisCluster(startup_nodes=[package.cluster.ClusterNode(**one) for one in given.pop("members")], **given)
    if kind == "sentinel":
        hosts = [(one["host"], one["port"]) for one in given.pop("sentinels")]
        manager = package.Sentinel(hosts, sentinel_kwargs={"password": given.pop("sentinel_password")})
        return (manager.slave_for if given.pop("role", None) else manager.master_for)(given.pop("master"), **given)
    return package.Redis.from_url(given.pop("url"), **given) if "url" in given else package.Redis(**given)


def exists(values: dict[str, Any], expect: dict[str, Any], name: str) -> bool:
    password = None if expect["server"] == "open" else values["password"]
    with redis.Redis(unix_socket_path=values[f"{expect['server']}.control"], password=password, db=expect.get("db", 0)) as server:
        return bool(server.exists(name))


@pytest.mark.parametrize("package", [redis, redis.asyncio], ids=["redis", "asyncio"])
@pytest.mark.parametrize("case", [one for one in CASES if MISSING.isdisjoint(one["settings"])], ids=lambda one: one["name"])
def test_a_setting_is_honoured_or_refused_by_name(values: Any, name: str, caplog: Any, case: Any, package: Any) -> None:
    expect = case.get("differences", {}).get("python", case)["expect"]
    if package is redis.asyncio and "tls_key_password" in case["settings"] and redis.VERSION < (7,):
        pytest.skip("this redis.asyncio has no ssl_password")

    theirs = build(package, filled(case["settings"], values))
    if expect["result"] == "refused":
        with pytest.raises((TypeError, ConfigError), match=expect.get("mentions") or NAMES[expect["setting"]]):
            Client(theirs)
        return

    async def hold_in_loop() -> None:
        if is_used:
            await theirs.ping()
        async with AsyncClient(theirs, node_timeout=5, connect_timeout=5) as client:
            for key, place in places.items():
                async with client.lock(key, wait=wait):
                    assert exists(values, place, key)
                async with AsyncLock(theirs, key, blocking_timeout=wait):
                    assert exists(values, place, key)

    def hold() -> None:
        if package is redis.asyncio:
            return asyncio.run(hold_in_loop())
        if is_used:
            theirs.ping()
        with Client(theirs, node_timeout=5, connect_timeout=5) as client:
            for key, place in places.items():
                with client.lock(key, wait=wait):
                    assert exists(values, place, key)
                with Lock(theirs, key, blocking_timeout=wait):
                    assert exists(values, place, key)

    places = {tag + name: {"server": server} for tag, server in expect.get("masters", {}).items()} or {name: expect}
    wait, is_used = 60 if expect["result"] == "locks" else 1, False
    if expect["result"] == "fails":
        kind = TypeError if case["settings"].get("kind") == "double" else RedlockError
        with pytest.raises(kind, match=expect.get("mentions")) as failed:
            hold()
        assert "not-the-secret" not in str(failed.value)
    else:
        hold()
        # A client learns of Sentinels and cluster members with its first command.
        is_used = True
        hold()
        assert "ignored" not in caplog.text


def secure(values: dict[str, Any], **settings: Any) -> redis.Redis:
    return redis.Redis(host="127.0.0.1", port=values["open.tls_port"], ssl=True, **settings)


@pytest.mark.parametrize(
    "query, beside", [("", {"ssl": True}), ("", {"connection_class": redis.SSLConnection}), ("?ssl=true", {"ssl": False})]
)
def test_tls_is_used_if_any_setting_asks_for_it(values: Any, name: str, query: str, beside: dict[str, Any]) -> None:
    url, beside = f"redis://127.0.0.1:{values['open.tls_port']}{query}", {**beside, "ssl_ca_certs": values["ca_file"]}
    with RedLock(name, [{"url": url, **beside}]):
        assert exists(values, {"server": "open"}, name)
    with Client(redis.Redis.from_url(url, **beside)) as client, client.lock(name, wait=60):
        assert exists(values, {"server": "open"}, name)


def test_min_replicas_in_a_url_reaches_the_library_on_every_way(values: Any, name: str) -> None:
    url = f"redis://127.0.0.1:{values['open.port']}?min_replicas=1"
    theirs = redis.Redis.from_url(url)
    calls = [
        Client(theirs).lock(f"{name}-1", wait=0).acquire,
        Lock(theirs, f"{name}-2", blocking=False).acquire,
        Lock(url, f"{name}-3", blocking=False).acquire,
        RedLock(f"{name}-4", [{"url": url}], retry_times=1).acquire,
        lambda: Redlock([url], retry_count=0).acquire(f"{name}-5", 30_000),
    ]
    # Each waits for a replica until its timeout.
    with ThreadPoolExecutor(len(calls)) as pool:
        for result in [pool.submit(call) for call in calls]:
            with pytest.raises((NoQuorumError, UnreachableError), match="replica"):
                result.result()


def test_a_cluster_with_tls_keeps_its_host_name_or_the_error_says_what_to_do(tmp_path: Path, name: str) -> None:
    new = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2"
    leaf = "-CA ca -CAkey ca-key -addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:localhost"
    for words in (
        f"{new} -keyout ca-key -out ca -subj /CN=authority -addext keyUsage=keyCertSign",
        f"{new} -keyout key -out cert -subj /CN=cache {leaf}",
    ):
        subprocess.run(words.split(), cwd=tmp_path, check=True, capture_output=True)
    fixture = runpy.run_path(str(ROOT / "tests/conformance/client-servers"))
    with contextlib.ExitStack() as stack:
        # The TLS port takes the place of the plain one.
        settings = "port 0\ntls-port {0}\ncluster-port {1}\ncluster-enabled yes\ncluster-announce-ip 127.0.0.1\ntls-cluster yes\n"
        files = "tls-cert-file ../cert\ntls-key-file ../key\ntls-ca-cert-file ../ca\ntls-auth-clients no"
        server = fixture["start"](stack, tmp_path / "server", settings + files)
        fixture["ask"](server["path"], "CLUSTER ADDSLOTSRANGE 0 16383")
        until(lambda: b"cluster_state:ok" in fixture["ask"](server["path"], "CLUSTER INFO"))
        # redis-py would replace "localhost" with its address at once.
        host, port, tls = "LocalHost", server["port"], {"ssl_ca_certs": str(tmp_path / "ca"), "ssl_check_hostname": False}
        for cluster in (redis.RedisCluster(host=one, port=port, ssl=True, **tls) for one in (host, "localhost", "127.0.0.1")):
            has_name = any(one.host == host for one in getattr(cluster, "startup_nodes", ()))
            refusal = pytest.raises(RedlockError, match="certificate.*replaces localhost.*pass the cluster's URL")
            with Client(cluster) as client, contextlib.nullcontext() if has_name else refusal, client.lock(name, wait=10):
                pass
        with Client(f"rediss://{host}:{port}", tls_ca_file=tmp_path / "ca") as client, client.lock(name, wait=60):
            pass


@pytest.mark.thorough
def test_the_oldest_common_version_of_redis_py_passes_too() -> None:
    python = environment("redis-py-4", "redis==4.6.0", "pytest", "fakeredis", "anyio", "trio")
    # This version lacks some of the settings that cause warnings.
    tests = ["test_clients.py", "test_credentials.py", "test_compat_redis_py.py", "-k", "not a_warning and not greenlets"]
    command = [python, "-m", "pytest", "-q", "-p", "no:cacheprovider", *tests]
    run = subprocess.run(command, cwd=Path(__file__).parent, env={**os.environ, "THOROUGH": ""}, capture_output=True, text=True)
    assert run.returncode == 0, run.stdout


def test_a_ca_may_be_a_directory_or_binary_data(values: Any, name: str, tmp_path: Path) -> None:
    shutil.copy(values["ca_file"], tmp_path / "ca.pem")
    subprocess.run(["openssl", "rehash", tmp_path], check=True)
    for settings in ({"ssl_ca_path": os.fspath(tmp_path)}, {"ssl_ca_data": ssl.PEM_cert_to_DER_cert(values["ca_pem"])}):
        theirs = secure(values, **settings)
        assert theirs.ping()
        with Client(theirs, connect_timeout=5) as client, client.lock(name, wait=60):
            assert theirs.exists(name)


def test_an_option_replaces_the_same_thing_in_another_form(values: Any) -> None:
    with Client(secure(values, ssl_ca_data=values["cert_pem"]), tls_ca_file=values["ca_file"], connect_timeout=5) as client:
        client.wait_ready(60)


def test_certificates_in_memory_need_no_file(values: Any, name: str) -> None:
    pem = {f"tls_{what}_pem": values[f"{what}_pem"] for what in ("ca", "cert", "key")}
    with Client(f"rediss://127.0.0.1:{values['secured.tls_port']}", password=values["password"], **pem) as client:
        with client.lock(name, wait=60):
            assert exists(values, {"server": "secured"}, name)


def test_a_client_without_verification_does_not_weaken_the_other_nodes(values: Any) -> None:
    strict = f"rediss://127.0.0.1:{values['secured.tls_port']}"
    with Client([secure(values, ssl_cert_reqs=ssl.CERT_NONE), strict], connect_timeout=5) as client:

        def has_both_answers() -> bool:
            with pytest.raises((ConfigError, NoQuorumError)):
                client.wait_ready(0.1)
            lax, verified = client.node_stats()
            return lax.is_up and "certificate" in verified.note

        until(has_both_answers)


@pytest.mark.parametrize("value", ["false", "true", b"1", 1.0, [True]])
def test_nothing_that_only_looks_true_weakens_tls(values: Any, value: Any) -> None:
    with pytest.raises(TypeError, match="tls_insecure"):
        Client(f"rediss://127.0.0.1:{values['open.tls_port']}", tls_insecure=value)


@pytest.mark.parametrize(
    "setting",
    [{"ssl_ciphers": "HIGH"}, {"ssl_check_hostname": False}, {"ssl_min_version": ssl.TLSVersion.TLSv1_3}],
    ids=str,
)
def test_a_setting_without_which_locks_work_is_named_in_a_warning(values: Any, caplog: Any, setting: Any) -> None:
    with Client(secure(values, ssl_ca_certs=values["ca_file"], **setting), connect_timeout=5) as client:
        client.wait_ready(60)
    [record] = caplog.records
    assert f"the setting {next(iter(setting))} of the Redis client is ignored" in record.getMessage()


@pytest.mark.parametrize("setting", [{"ssl_validate_ocsp": True}, {"redis_connect_func": print}], ids=str)
def test_a_setting_that_can_choose_or_reject_a_server_is_refused(values: Any, setting: Any) -> None:
    refusal = f"the setting {next(iter(setting))} .* pass a URL"
    with pytest.raises(ConfigError, match=refusal):
        Client(secure(values, **setting))
    with pytest.raises(ConfigError, match=refusal):
        RedLock("x", [{"url": f"rediss://127.0.0.1:{values['open.tls_port']}", **setting}])


def test_the_hook_of_valkey_py_is_refused(urls: list[str]) -> None:
    valkey = pytest.importorskip("valkey")
    with pytest.raises(ConfigError, match="the setting valkey_connect_func"):
        Client(valkey.Valkey.from_url(urls[0], valkey_connect_func=print))


def test_the_address_of_a_maintenance_is_not_copied_but_a_changed_host_is(urls: list[str]) -> None:
    states = pytest.importorskip("redis.maint_notifications").MaintenanceState
    theirs = redis.Redis.from_url(urls[0], protocol=3)
    for state, host in (states.MOVING, "127.0.0.1"), (states.NONE, "localhost"):
        theirs.connection_pool.connection_kwargs.update(host="localhost", maintenance_state=state)
        with Client(theirs) as client:
            assert f"//{host}:" in client.node_stats()[0].url


def test_a_key_in_place_of_its_file_is_not_quoted(values: Any) -> None:
    theirs = secure(values, ssl_certfile=values["cert_file"], ssl_keyfile=values["key_pem"], ssl_password="secret")
    with pytest.raises(ConfigError, match="cannot read ssl_keyfile") as raised:
        Client(theirs)
    assert not any(line in str(raised.value) for line in values["key_pem"].splitlines()[1:-1])


def test_a_cluster_from_the_constructor_gets_a_warning_too(values: Any, caplog: Any) -> None:
    tls = {"ssl": True, "ssl_ca_certs": values["ca_file"], "ssl_check_hostname": False}
    cluster = redis.RedisCluster("LocalHost", values["first.tls_port"], password=values["password"], **tls)
    Client(cluster).close()
    [record] = caplog.records
    assert "the setting ssl_check_hostname of the Redis client is ignored" in record.getMessage()


@pytest.mark.parametrize("double", [fakeredis.FakeRedis, mock.MagicMock])
def test_a_double_is_refused_only_by_a_call_outside_the_test_mode(double: Any) -> None:
    client, several, lock = Client(double()), Client([double() for _ in range(3)]), Lock(double(), "x")
    with testing.mode("bypass"), client.lock("x"), several.lock("x"), lock:
        assert lock.owned() and client.stats()["attempts"] == 0
    for call in (client.lock("x").acquire, several.wait_ready, lock.acquire, lambda: client.inspect("x")):
        with pytest.raises(TypeError, match="test double.*memory://per-process.*testing.mode.*TCP server"):
            call()


def test_the_compatibility_lock_logs_nothing_about_its_own_release(urls: list[str], name: str, caplog: Any) -> None:
    with Lock(urls[0], name) as lock:
        lease = lock.local.lock._mine()
    assert ask(urls[0], "exists", name) == "0" and not lease.look() and not caplog.records
