"""Nothing that the package or its layers print contains a password."""

import asyncio
import json
import pickle
import pprint
import socket
import traceback
from collections.abc import Callable, Iterator
from typing import Any

import pytest
import redis
from conftest import ask, servers

from libredlock import AsyncClient, Client, Credentials, RedlockError
from libredlock.compat import redis_py, redlock, redlock_ng

PASSWORD = "open-sesame"
#: The ways to give a password, as the connection details for a port.
FORMS: dict[str, Callable[[int], Any]] = {
    "URL": lambda port: {"url": f"redis://:{PASSWORD}@127.0.0.1:{port}"},
    "parameter": lambda port: {"url": f"redis://127.0.0.1:{port}?password={PASSWORD}"},
    "socket": lambda _: {"unix_socket_path": "/dev/null", "password": PASSWORD},
    "client": lambda port: redis.Redis("127.0.0.1", port, password=PASSWORD),
    "client with a socket": lambda _: redis.Redis(unix_socket_path="/dev/null", password=PASSWORD),
    "Sentinel": lambda port: redis.Sentinel([("127.0.0.1", port)], sentinel_kwargs={"password": PASSWORD}).master_for("main"),
    "provider": lambda port: {"host": "127.0.0.1", "port": port, "credential_provider": lambda: Credentials(None, PASSWORD)},
}


@pytest.fixture(scope="module")
def port() -> Iterator[int]:
    """A port that refuses connections."""
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))
        yield reserved.getsockname()[1]


def printed(*objects: object) -> str:
    texts = [f"{one} {one!r} {pprint.pformat(one)}" for one in objects]
    for one in objects:
        if isinstance(one, BaseException):
            texts += traceback.format_exception(type(one), one, one.__traceback__)
    return "\n".join(texts)


def failure(kind: type[Exception], call: Callable[[], object]) -> Any:
    with pytest.raises(kind) as caught:
        call()
    return caught.value


@pytest.mark.parametrize("form", FORMS)
def test_the_nodes_of_a_layer_and_its_errors_show_no_password(form: str, port: int) -> None:
    factory = redlock.RedLockFactory([FORMS[form](port)])
    lock = factory.create_lock("x", retry_times=1)
    error = failure(redis.ConnectionError, lock.acquire)
    with factory.redis_nodes.client as client:
        text = printed(factory, vars(factory), lock, vars(lock), error, error.__cause__.nodes, client, client.node_stats())
    assert "<Node " in text and PASSWORD not in text


def test_the_other_layers_show_no_password(port: int) -> None:
    url = f"redis://:{PASSWORD}@127.0.0.1:{port}"
    lock, manager = redis_py.Lock(url, "x", blocking=False), redlock_ng.Redlock([url])
    error = failure(redis.ConnectionError, lock.acquire)
    assert PASSWORD not in printed(lock, error, manager, redlock_ng.RedlockConfig(masters=[url]))


@pytest.mark.parametrize("password", [f"/{PASSWORD}", f"12/{PASSWORD}", f"[{PASSWORD}]", f"\N{ACCOUNT OF}{PASSWORD}"])
def test_the_error_for_a_password_that_is_not_escaped_does_not_quote_it(password: str, port: int) -> None:
    try:
        shown: object = redlock.RedLockFactory([{"url": f"redis://:{password}@127.0.0.1:{port}?socket_timeout=1"}]).redis_nodes
    except ValueError as error:
        # Which of these URLs are refused depends on the version of Python.
        shown = error
    assert PASSWORD not in printed(shown)


@pytest.mark.parametrize("rest", [":p@{0}#x@127.0.0.1", ":p@{0}?x@127.0.0.1", ":?{0}=x@127.0.0.1", "127.0.0.1?password=p&{0}=x"])
def test_no_part_of_a_password_is_shown_as_a_host_or_a_parameter(rest: str) -> None:
    details = {"url": "redis://" + rest.format(PASSWORD), "db": 1}
    with pytest.raises((TypeError, ValueError), match="password") as raised:
        redlock.RedLockFactory([details])
    assert PASSWORD not in printed(raised.value)


@pytest.mark.parametrize("rest", ["?db=0?password={0}", "?client_name=a?password={0}", "/0&password={0}", "&password={0}"])
def test_a_password_behind_a_wrong_separator_is_refused_and_not_shown(rest: str) -> None:
    with pytest.raises(ValueError, match="separated by") as raised:
        redlock.RedLockFactory([{"url": "redis://127.0.0.1" + rest.format(PASSWORD), "ssl": False}])
    assert PASSWORD not in printed(raised.value)


def test_json_shows_no_password(port: int) -> None:
    url = f"redis://:{PASSWORD}@127.0.0.1:{port}"
    with Client(url) as client:
        objects = [Credentials("app", PASSWORD), client, redlock.RedLockFactory([{"url": url}]).redis_nodes]
        assert PASSWORD not in json.dumps(objects, default=repr) + json.dumps(objects, default=str)
    assert PASSWORD not in json.dumps(objects[0], default=lambda one: getattr(one, "__dict__", repr(one)))


def test_options_and_credentials_show_no_password(port: int) -> None:
    login, url = Credentials("app", PASSWORD), f"rediss://127.0.0.1:{port}"
    bad_key = failure(RedlockError, lambda: Client(url, tls_cert_pem=PASSWORD, tls_key_pem=PASSWORD).wait_ready(0))
    with Client(url, password=PASSWORD, credential_provider=lambda: login) as client:
        assert PASSWORD not in printed(client, login, [login], bad_key)
    assert pickle.loads(pickle.dumps(login)).password == PASSWORD


def test_a_held_lock_shows_no_password() -> None:
    async def in_loop(url: str) -> str:
        async with AsyncClient(url, node_timeout=2) as client, client.lock("y") as lock:
            return printed(client, lock)

    with servers(1) as (urls, _):
        ask(urls[0], "config", "set", "requirepass", PASSWORD)
        url = urls[0].replace("//", f"//:{PASSWORD}@")
        with Client(url, node_timeout=2) as client, client.lock("x") as lock:
            text = printed(client, lock, client.rlock("x"), client.inspect("x"))
            text += client.lead("z", printed) + asyncio.run(in_loop(url))
    assert "held for" in text and PASSWORD not in text
