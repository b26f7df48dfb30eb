"""The options of clients: names, units and types."""

import asyncio
import os
import pydoc
import re
import subprocess
import sys
from datetime import timedelta
from pathlib import Path

import pytest
from conftest import servers

import libredlock
from libredlock import AsyncClient, Client, ConfigError, InvalidError, _options, _servers, testing
from libredlock import _native as native


def test_one_url_needs_no_list(urls, name):
    with Client(urls[0]) as client, client.lock(name, ttl=30):
        assert [node.url for node in client.inspect(name).nodes] == urls[:1]


def test_what_is_no_url_is_refused_with_its_type():
    class Redis:
        def __getitem__(self, name):
            pytest.fail("asked the server")

    for wrong, kind in ((os.environ.get("NO_SUCH_VARIABLE"), "NoneType"), (Redis(), "Redis"), ({"host": "x"}, "dict")):
        with pytest.raises(TypeError, match=f"a URL or a list of URLs is needed, not {kind}"):
            Client(wrong)


def test_the_environment_names_the_servers_when_the_first_lock_needs_them(urls, name, monkeypatch):
    for variable in ("REDLOCK_SERVERS", "REDIS_URL", "REDLOCK_PASSWORD"):
        monkeypatch.delenv(variable, raising=False)
    client, lock = Client(), AsyncClient().lock(name, ttl=30)
    with pytest.raises(ConfigError, match="set REDLOCK_SERVERS or REDIS_URL"):
        client.lock(name, ttl=30).acquire()
    with testing.mode("bypass"), client.lock(name, ttl=30):
        pass
    monkeypatch.setenv("REDIS_URL", urls[0])
    with client.lock(name, ttl=30) as held:
        monkeypatch.setenv("REDLOCK_SERVERS", f'"{urls[0]}; {urls[1]}"')
        assert client.inspect(name).token == held.token and len(client.inspect(name).nodes) == 1
        assert len(Client().inspect(name).nodes) == 2
        assert asyncio.run(lock.acquire(timeout=0)) is False


def test_the_environment_has_the_password_for_urls_without_one(monkeypatch):
    with servers(1) as ([url], _):
        monkeypatch.setenv("REDLOCK_SERVERS", url)
        monkeypatch.setenv("REDLOCK_PASSWORD", "secret\n")
        subprocess.run(["redis-cli", "-u", url, "config", "set", "requirepass", "secret"], check=True)
        with Client() as client, Client(password="another") as other:
            client.wait_ready()
            with pytest.raises(ConfigError):
                other.wait_ready()


def test_a_list_in_a_variable_means_what_the_command_reads():
    pair = ["redis://a:1", "redis://b:2"]
    for text in (
        "redis://a:1 redis://b:2",
        "redis://a:1;redis://b:2",
        '"redis://a:1 redis://b:2"',
        "'redis://a:1,redis://b:2'",
        '"redis://a:1","redis://b:2"',
        '["redis://a:1", "redis://b:2"]',
        """'["redis://a:1","redis://b:2"]'""",
        "\ufeffredis://a:1\r\nredis://b:2\r\n",
    ):
        assert _servers.split(text) == pair, text
    assert _servers.split("redis://:x,y;z@a,redis://:it's@b;") == ["redis://:x,y;z@a", "redis://:it's@b"]
    assert _servers.split("a:1") == ["a:1"] and _servers.split(' ,""') == _servers.split("[]") == []


def test_a_client_of_redis_py_stands_for_its_server_and_login(urls, name):
    redis = pytest.importorskip("redis")
    theirs = [redis.Redis.from_url(url, socket_timeout=0.001) for url in urls[:2]]
    with Client(theirs[0]) as one, Client([*theirs, urls[2]]) as three, one.lock(name, ttl=30):
        assert [node.url for node in one.inspect(name).nodes] == urls[:1]
        assert three.inspect(name).nodes[0].token and len(three.inspect(name).nodes) == 3
    found, options = _options.read_servers(
        redis.asyncio.Redis(host="::1", port=1, db=2, username="a", password="b/c", ssl=True, ssl_ca_certs="ca.pem")
    )
    assert (found, options) == (["rediss://a:b%2Fc@[::1]:1/2"], {"tls_ca_file": "ca.pem"})


def test_times_are_given_in_seconds():
    given = _options.in_native_units({"node_timeout": 0.25, "max_ttl": timedelta(hours=1), "wake": None, "retry_delay": 0.005})
    assert given == {"node_timeout_ms": 250, "max_ttl_ms": 3_600_000, "retry_delay_ms": 5}


def test_every_option_of_the_library_has_a_parameter_that_is_explained(monkeypatch):
    seen = {}
    monkeypatch.setattr(Client, "_connect", lambda _, urls, options: seen.update(options))
    options = set(native.OPTIONS) - {"extend_while_busy", "provide_credentials"}  # The package sets these.
    names = {name[:-3] if name.endswith("_ms") else name for name in options}
    Client("redis://x", **dict.fromkeys(names, 1))
    assert set(seen) == options
    for kind in (Client, AsyncClient):
        text = pydoc.render_doc(kind, renderer=pydoc.plaintext)
        for name in names:
            assert f":param {name}:" in text, name
        assert "redlock.h" not in text


def test_a_wrong_option_is_refused_with_the_cure(urls):
    for options, error, message in (
        ({"node_timout": 1}, TypeError, "did you mean 'node_timeout'?"),
        ({"node_timeout_ms": 1}, TypeError, "did you mean 'node_timeout', in seconds?"),
        ({"restart_guard": "hard"}, ValueError, "'off', 'seen', 'strict'"),
        ({"node_timeout": 0}, InvalidError, "node_timeout is 0"),
    ):
        with pytest.raises(error, match=message.replace("?", "[?]")):
            Client(urls, **options)


def test_a_strict_guard_is_a_word(urls, name):
    with Client(urls, restart_guard="strict", max_ttl=1, node_timeout=2) as client:
        with pytest.raises(InvalidError):
            client.lock(name, ttl=2).acquire()


PROGRAM = """
from libredlock import AsyncClient, Client
client = Client("redis://x", node_timeout=0.1, restart_guard="strict", password=None)
Client(["redis://x"], restart_guard=2, wake=False)
pair = ["x", "y"]
with client.lock(pair, ttl=1, min_hold=0.5) as lock:
    lock.ensure_held()

@client.locked({"x", "y"}, ttl=1, wait=0, skip=True, shared=True)
def job(number: int) -> str:
    return str(number)

print(job(1))
@client.locked(lambda number: f"job/{number}", ttl=1)
def other_job(number: int) -> int:
    return number

other_job(1).bit_length()
number: int = client.lead("x", lambda term: 1 if term.stop.is_set() else 2, on_change=print)
"""
WRONG = """
Client("redis://x", node_timout=0.1)
AsyncClient("redis://x", restart_guard="hard")
client.locked("x", ttl=1, auto_extent=True)
job("one")
job(1).upper()  # It returns None if it is skipped.
"""


@pytest.mark.thorough
@pytest.mark.parametrize("checker", [["mypy", "--strict", "--no-incremental"], ["pyright"]])
def test_type_checkers_find_misspelled_options(tmp_path, checker):
    tool = Path(sys.executable).parent / checker[0]
    if not tool.exists():
        pytest.skip(f"{checker[0]} is not installed")
    package = Path(libredlock.__file__).parents[1]
    for text, errors in ((PROGRAM, 0), (PROGRAM + WRONG, 5)):
        (tmp_path / "program.py").write_text(text)
        (tmp_path / "libredlock").unlink(missing_ok=True)
        (tmp_path / "libredlock").symlink_to(package / "libredlock")
        command = [str(tool), *checker[1:], "program.py"]
        alone = {**os.environ, "PYTHONPATH": ""}
        run = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=300, env=alone)
        assert len(set(re.findall(r"program\.py:(\d+).* error: ", run.stdout))) == errors, run.stdout + run.stderr
