"""The statistics in the test mode."""

from typing import Any

import fakeredis
import pytest

from libredlock import AsyncClient, Client, ClosedError, ConfigError, testing

ZERO = {"attempts": 0, "acquired": 0, "contended": 0, "no_quorum": 0, "released": 0, "extended": 0, "lost": 0}


@pytest.fixture(autouse=True)
def _no_variables(monkeypatch: pytest.MonkeyPatch) -> None:
    for variable in ("REDLOCK_SERVERS", "REDIS_URL"):
        monkeypatch.delenv(variable, raising=False)


@pytest.mark.parametrize("kind", [Client, AsyncClient])
def test_a_client_without_a_server_has_no_nodes_and_counts_nothing(kind: Any) -> None:
    client = kind()
    with testing.mode("bypass"):
        assert (client.stats(), client.node_stats()) == (ZERO, [])


@pytest.mark.parametrize("kind", [Client, AsyncClient])
def test_a_fake_counts_as_one_node(kind: Any) -> None:
    client = kind(fakeredis.FakeRedis())
    with testing.mode("bypass"):
        assert (client.stats(), len(client.node_stats())) == (ZERO, 1)


def test_a_client_with_a_url_keeps_its_nodes_and_counters(client: Client, name: str, urls: list[str], monkeypatch: Any) -> None:
    with client.lock(name):
        pass
    monkeypatch.setenv("REDIS_URL", urls[0])
    with testing.mode("bypass"), Client() as from_variable:
        assert client.stats()["acquired"] == 1 and len(client.node_stats()) == len(urls)
        assert [node.url for node in from_variable.node_stats()] == urls[:1]


def test_they_are_an_error_after_the_test_mode_and_after_the_close() -> None:
    client = Client()
    with pytest.raises(ConfigError, match="no server is known"):
        client.stats()
    client.close()
    with testing.mode("bypass"), pytest.raises(ClosedError):
        client.stats()
