"""An Envoy that routes by key prefix. It answers commands without a key only if it also has a catch-all route."""

import pytest
from libredlock import Client, NoQuorumError

from conftest import is_busy
from programs import PATIENCE_S, Programs


@pytest.mark.parametrize("prefix", ["shop:", "shop:locks:", "shop:{locks}:"])
def test_clients_of_a_route_share_permits_with_direct_ones(programs: Programs, prefix: str) -> None:
    server = programs.redis()
    envoy = programs.envoy_with_routes({"shop:": [server], "mail:": []})
    with Client(envoy.url, key_prefix=prefix) as proxied, Client(server.url, key_prefix=prefix) as direct:
        locks = [client.lock("convert", limit=3) for client in [proxied, direct] * 3]
        assert sum(lock.acquire(blocking=False) for lock in locks) == 3


def test_a_route_in_the_lock_name_gets_advice_that_keeps_the_keys(programs: Programs) -> None:
    server = programs.redis()
    envoy = programs.envoy_with_routes({"shop:": [server]})
    with Client(envoy.url) as client, pytest.raises(NoQuorumError, match="move that into key_prefix"):
        client.lock("shop:convert").take(0)

    with Client(envoy.url, key_prefix="shop:") as moved, Client(server.url) as unmoved:
        locks = [moved.lock("convert", limit=3) for _ in range(2)] + [unmoved.lock("shop:convert", limit=3) for _ in range(2)]
        assert sum(lock.acquire(blocking=False) for lock in locks) == 3
        with moved.lock("report", shared=True, wait=5):
            assert not is_busy(unmoved, "shop:report", shared=True)


def test_an_outage_behind_a_route_does_not_change_the_names_of_keys(programs: Programs) -> None:
    server = programs.redis()
    envoy = programs.envoy_with_routes({"shop:": [server]})
    server.kill()

    with Client(envoy.url, key_prefix="shop:") as client:
        with pytest.raises(NoQuorumError):
            client.lock("other").take(0)
        server.start_again()
        with client.lock("report", shared=True, wait=PATIENCE_S):
            assert server.ask("KEYS", "*readers*") == "shop:report:redlock-queue:readers-and-ends"


def test_a_new_client_locks_although_the_server_of_the_bare_prefix_is_dead(programs: Programs) -> None:
    servers = [programs.redis() for _ in range(2)]
    envoy = programs.envoy_with_routes({"shop:": servers})
    envoy.ask("SET", "shop:", "here")
    next(server for server in servers if server.ask("GET", "shop:")).kill()

    name = next(str(number) for number in range(100) if envoy.ask("EXISTS", f"shop:{number}") == "0")
    with Client(envoy.url, key_prefix="shop:") as client:
        assert not is_busy(client, name)


def test_a_dead_catch_all_server_does_not_change_the_names_of_keys(programs: Programs) -> None:
    server, other = programs.redis(), programs.redis()
    envoy = programs.envoy_with_routes({"shop:": [server]}, catch_all=[other])
    other.kill()

    with Client(envoy.url, key_prefix="shop:") as client:
        with pytest.raises(NoQuorumError, match="upstream failure"):
            client.lock("report").take(0)
        other.start_again()
        with client.lock("report", shared=True, wait=PATIENCE_S):
            assert server.ask("KEYS", "*readers*") == "{shop:report}:redlock-queue:readers-and-ends"


def test_a_client_does_not_connect_while_envoy_has_no_endpoints(programs: Programs) -> None:
    envoy = programs.envoy_with_routes({}, catch_all=[])
    with Client(envoy.url, key_prefix="shop:") as client, pytest.raises(NoQuorumError, match="Envoy has no server"):
        client.lock("report").take(0)


def test_a_user_who_may_not_read_the_bare_prefix_can_lock(programs: Programs) -> None:
    server = programs.redis("user default on nopass ~shop:?* ~ready +@all")
    envoy = programs.envoy_with_routes({"shop:": [server]})
    assert envoy.ask("GET", "shop:").startswith("NOPERM")
    with Client(envoy.url, key_prefix="shop:") as client:
        assert not is_busy(client, "report")
