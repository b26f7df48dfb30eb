"""The variables that set defaults: the table in tests/conformance/environment.json, and what only this package has."""

import asyncio
import json
import pickle
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
import redis
from conftest import ROOT, ask, own_server, servers, until

from libredlock import AsyncClient, Client, ConfigError, NoQuorumError, RedlockError, _defaults
from libredlock.compat.redis_py import Lock, UnreachableError
from libredlock.compat.redlock import RedLock
from libredlock.compat.redlock_ng import Redlock

TABLE = json.loads((ROOT / "tests/conformance/environment.json").read_text())
LANGUAGE = json.loads((ROOT / "tests/conformance/scenarios.json").read_text())["languages"]["python"]


@pytest.fixture(autouse=True)
def without_variables(monkeypatch: pytest.MonkeyPatch) -> None:
    for variable in ("REDLOCK_MIN_REPLICAS", "REDLOCK_TTL", "REDLOCK_RESTART_GUARD", "REDLOCK_SERVERS"):
        monkeypatch.delenv(variable, raising=False)
    _defaults._parse_ttl.cache_clear()


def in_seconds(options: dict[str, Any]) -> dict[str, Any]:
    return {key.removesuffix("_ms"): value / 1000 if key.endswith("_ms") else value for key, value in options.items()}


@pytest.mark.parametrize("in_memory", [False, True], ids=["server", "memory"])
@pytest.mark.parametrize("case", TABLE["cases"], ids=lambda one: one["id"])
def test_a_case_has_the_shared_result(
    urls: list[str], name: str, case: Any, in_memory: bool, monkeypatch: Any, caplog: Any
) -> None:
    for variable, value in case["variables"].items():
        monkeypatch.setenv(variable, value)
    expect = case.get("expect_in_memory", case["expect"]) if in_memory else case["expect"]
    url = (f"memory://per-process/{name}" if in_memory else urls[0]) + case.get("url_query", "")
    is_leader = case.get("form") == "lead"
    if "no_quorum" in expect:
        # The call waits for a replica until this timeout.
        url += f"{'&' if '?' in url else '?'}timeout=500ms"

    def hold() -> int:
        options = in_seconds(case.get("lock", {}))
        with Client(url, **in_seconds(case.get("options", {}))) as client:

            def remaining_ms(*_: object) -> int:
                return round(client.inspect(name).remaining * 1000) if in_memory else int(ask(urls[0], "pttl", name))

            if is_leader:
                return client.lead(name, remaining_ms, **options)
            return client.locked(name, wait=0, **options)(remaining_ms)()

    if "ttl_ms" in expect:
        ttl_ms = LANGUAGE["leader_ttl_ms" if is_leader else "ttl_ms"] if expect["ttl_ms"] == "default" else expect["ttl_ms"]
        assert ttl_ms * 3 / 4 < hold() <= ttl_ms
    else:
        with pytest.raises(NoQuorumError if "no_quorum" in expect else ConfigError, match=expect.get("error")):
            hold()
    messages = [text for text in caplog.messages if not (in_memory and "no other process" in text)]
    assert [expect.get("warning") in text for text in messages] == [True] * ("warning" in expect)


@pytest.mark.parametrize("case", TABLE["restarts"], ids=lambda one: one["id"])
def test_a_restart_has_the_shared_outcome(case: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    # Until a client without URLs connects, the variable may still change.
    monkeypatch.setenv("REDLOCK_RESTART_GUARD", "off")
    client = Client(**case.get("options", {}))

    def outcome() -> str:
        try:
            with client.lock("job", wait=0):
                return "acquired the lock"
        except RedlockError as error:
            return str(error)

    with own_server() as (orders, answers):

        def order(*lines: str) -> None:
            for line in lines:
                print(line, file=orders, flush=True)
                assert answers.readline() == "ok\n"

        for variable, value in {**case["variables"], "REDLOCK_SERVERS": answers.readline()}.items():
            monkeypatch.setenv(variable, value)
        with client:
            order("take")
            until(lambda: "held" in outcome())
            order("free", "kill", "start")
            until(lambda: case["outcome"] in outcome())


def test_the_layers_read_the_variable_for_the_restart_guard(urls: list[str], name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("REDLOCK_RESTART_GUARD", "no")
    for call in (
        lambda: Lock(redis.Redis.from_url(urls[0]), name).acquire(),
        lambda: RedLock(name, [redis.Redis.from_url(urls[0])]).acquire(),
        lambda: Redlock(urls[:1]).acquire(name, 30_000),
    ):
        with pytest.raises((ConfigError, UnreachableError), match="REDLOCK_RESTART_GUARD"):
            call()


def test_the_default_ttl_does_not_decide_about_extensions(urls: list[str], name: str, monkeypatch: Any) -> None:
    monkeypatch.setenv("REDLOCK_TTL", "2m")
    for client, ttl_ms in ((Client(urls[0]), 120_000), (AsyncClient(urls[0], default_ttl=40), 40_000)):
        terms = client.lock(name)._request.terms
        assert (terms.ttl_ms, terms.extends_itself) == (ttl_ms, True)

    async def lead(term: Any) -> float:
        return term.left

    # A leader keeps a third of the TTL in reserve.
    assert 60 < asyncio.run(AsyncClient(urls[0]).lead(name, lead)) <= 80


def test_variables_may_be_loaded_after_a_client_without_urls_is_created(urls: list[str], name: str, monkeypatch: Any) -> None:
    first, second = Client(), Client()
    job, lock = first.locked(name)(lambda: int(ask(urls[0], "pttl", name))), second.lock(name, wait=0)
    monkeypatch.setenv("REDLOCK_SERVERS", f"{urls[0]}?timeout=2s")
    monkeypatch.setenv("REDLOCK_TTL", "2m")
    assert job() > 90_000
    monkeypatch.setenv("REDLOCK_SERVERS", f"{urls[0]}?timeout=500ms")
    monkeypatch.setenv("REDLOCK_MIN_REPLICAS", "1")
    with pytest.raises(NoQuorumError):
        lock.take()


def test_existing_clients_and_the_layers_follow_min_replicas_and_only_that(urls: list[str], name: str, monkeypatch: Any) -> None:
    theirs = redis.Redis.from_url(urls[0])
    monkeypatch.setenv("REDLOCK_MIN_REPLICAS", "1")
    client = Client(theirs)
    monkeypatch.setenv("REDLOCK_TTL", "nonsense")
    calls = [
        client.lock(f"{name}-1", wait=0).acquire,
        Lock(theirs, f"{name}-2", blocking=False).acquire,
        RedLock(f"{name}-3", [theirs], retry_times=1).acquire,
        lambda: Redlock(urls[:1], retry_count=0).acquire(f"{name}-4", 30_000),
    ]
    # Each waits for a replica until its timeout.
    with ThreadPoolExecutor(len(calls)) as pool:
        for result in [pool.submit(call) for call in calls]:
            with pytest.raises((NoQuorumError, UnreachableError), match="replica"):
                result.result()


def test_a_pickled_client_keeps_what_it_has_read(urls: list[str], name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    first = {"REDIS_URL": urls[0], "REDLOCK_TTL": "90s", "REDLOCK_MIN_REPLICAS": "0", "REDLOCK_RESTART_GUARD": "off"}
    for variable, value in first.items():
        monkeypatch.setenv(variable, value)
    client = Client()
    with client.lock(name):
        for variable in first:
            monkeypatch.setenv(variable, urls[1] if variable == "REDIS_URL" else "malformed")
        copy = pickle.loads(pickle.dumps(client))
        assert not copy.lock(name).acquire(blocking=False)
    with copy.lock(name) as lock:
        assert lock.remaining > 45


@pytest.mark.parametrize("where", ["variable", "login", "parameter"])
def test_a_pickle_lacks_the_environments_password(where: str, urls: list[str], monkeypatch: pytest.MonkeyPatch) -> None:
    with servers(1) as ([url], _):
        ask(url, "config", "set", "requirepass", "s3cret")
        with_password = {"login": url.replace("//", "//:s3cret@"), "parameter": f"{url}?password=s3cret"}
        monkeypatch.setenv("REDIS_URL", with_password.get(where, url))
        monkeypatch.setenv("REDLOCK_PASSWORD", "s3cret" if where == "variable" else "")
        with Client() as client, client.lock("job"):
            pickled = pickle.dumps(client)
            assert b"s3cret" not in pickled
            with pickle.loads(pickled) as copy:
                assert not copy.lock("job").acquire(blocking=False)

            monkeypatch.setenv("REDIS_URL", urls[0])
            passed_on = pickle.loads(pickle.dumps(pickle.loads(pickled)))
            with pytest.raises(ConfigError, match="names other servers"):
                passed_on.lock("job").acquire()


@pytest.mark.parametrize(("ending", "password"), [("/0", None), ("?socket_timeout=2", None), ("", "s3cret")])
def test_a_pickle_needs_no_variables_unless_they_give_its_password(
    ending: str, password: str | None, monkeypatch: pytest.MonkeyPatch
) -> None:
    with servers(1) as ([url], _):
        monkeypatch.setenv("REDIS_URL", url + ending)
        if password is not None:
            ask(url, "config", "set", "requirepass", password)
            monkeypatch.setenv("REDLOCK_PASSWORD", password)
        with Client(password=password) as client, client.lock("job"):
            pickled = pickle.dumps(client)
            monkeypatch.delenv("REDIS_URL")
            monkeypatch.delenv("REDLOCK_PASSWORD", raising=False)
            with pickle.loads(pickled) as copy:
                assert not copy.lock("job").acquire(blocking=False)
