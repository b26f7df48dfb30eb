"""What goes wrong only with one proxy."""

import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from libredlock import Client, ConfigError, NoQuorumError

from conftest import deploy, is_busy
from programs import PATIENCE_S, Programs, wait_for

DATABASE_REFUSAL = "Envoy does not keep a client in a database other than 0"


def next_token(client: Client, name: str) -> int:
    with client.lock(name, fence=True, wait=PATIENCE_S) as lock:
        assert lock.fence
        return lock.fence


def test_fencing_tokens_behind_envoy_follow_the_clock(programs: Programs) -> None:
    with Client(programs.envoy([programs.redis()]).url) as client:
        # Only a client that is already connected proposes a token from the time in its handshake.
        client.wait_ready(PATIENCE_S)
        assert next_token(client, "account") / 1e6 == pytest.approx(time.time(), abs=PATIENCE_S)


@pytest.mark.parametrize("prefix", ["", "{locks}:"])
def test_the_manuals_steps_repair_inflated_fencing_tokens(
    programs: Programs, prefix: str, caplog: pytest.LogCaptureFixture
) -> None:
    """Follows docs/lost-locks.md#fencing-tokens."""
    server = programs.redis()
    url = programs.envoy([server]).url

    def write(client: Client) -> bool:
        """Locks each name, and returns whether the storage has accepted all tokens."""
        tokens = {name: next_token(client, name) for name in stored}
        accepted = {name: token for name, token in tokens.items() if token > stored[name]}
        stored.update(accepted)
        return accepted == tokens

    def delete_counters() -> None:
        assert server.ask("DEL", *server.ask("KEYS", "*:redlock-fence").split()) == "2"

    # Clients continue a counter of twice the time, and spread it to other names.
    stored = {"account": 0, "ledger": 0}
    with Client(url, key_prefix=prefix) as client:
        assert write(client)
        server.ask("SET", server.ask("KEYS", "*account*:redlock-fence"), 2 * stored["account"], "KEEPTTL")
        assert write(client)
        wait_for(lambda: "lost-locks.md#fencing-tokens" in caplog.text)
    assert all(token > 3 * 10**15 for token in stored.values())

    delete_counters()
    with Client(url, key_prefix=prefix) as client:
        assert not write(client), "without the third step, the storage refuses every holder"

    stored.update({name: 1 for name, token in stored.items() if token > 3 * 10**15})
    with Client(url, key_prefix=prefix) as client:
        assert write(client)

    delete_counters()  # As if they had expired.
    with Client(url, key_prefix=prefix) as client:
        assert write(client)
    assert caplog.text.count("lost-locks.md#fencing-tokens") == 1


def test_another_database_behind_envoy_ends_the_wait(programs: Programs) -> None:
    server = programs.redis()
    with Client(f"{programs.envoy([server]).url}&db=2") as client, pytest.raises(ConfigError, match=DATABASE_REFUSAL):
        client.lock("report").take(PATIENCE_S)
    assert "keys=" not in server.ask("INFO", "keyspace")


@pytest.mark.parametrize(("kind", "database", "is_refused"), [("envoy", 2, True), ("envoy", 0, False), ("haproxy", 2, False)])
def test_only_another_database_behind_envoy_is_refused(programs: Programs, kind: str, database: int, is_refused: bool) -> None:
    deployment = deploy(kind, programs)
    done = deployment.redlock("run", f"--server={deployment.entry.url}&db={database}", "report", "true")
    assert (done.returncode != 0, DATABASE_REFUSAL in done.stderr) == (is_refused, is_refused), done.stderr


def test_a_client_does_not_bypass_envoy(programs: Programs) -> None:
    masters = programs.cluster()
    for master in masters:
        master.ask("CONFIG", "SET", "requirepass", "inner")

    with Client(programs.envoy(masters, password="inner").url) as client:
        assert not any(is_busy(client, f"orders/{number}") for number in range(20))


def test_an_outage_behind_envoy_does_not_change_the_names_of_keys(programs: Programs) -> None:
    server = programs.redis()
    envoy = programs.envoy([server])
    server.kill()

    with Client(envoy.url) as client:
        with pytest.raises(NoQuorumError):
            client.lock("report").take(0)
        server.start_again()
        with client.lock("report", shared=True, wait=PATIENCE_S):
            assert server.ask("KEYS", "*readers*") == "{report}:redlock-queue:readers-and-ends"


@pytest.mark.parametrize("dead", range(3))
def test_a_new_client_of_envoy_locks_beside_a_dead_shard(programs: Programs, dead: int) -> None:
    masters = programs.cluster()
    envoy = programs.envoy(masters)
    masters.pop(dead).kill()

    with Client(envoy.url) as client:
        for master in masters:
            name = next(letter for letter in "abc" if master.ask("EXISTS", letter) == "0")
            assert not is_busy(client, name, shared=True)


def test_readers_through_envoy_and_direct_ones_take_turns(programs: Programs) -> None:
    server = programs.redis()
    with Client(programs.envoy([server]).url) as proxied, Client(server.url) as direct:
        for first, second in (proxied, direct), (direct, proxied):
            with first.lock("report", shared=True, wait=5):
                assert is_busy(second, "report", shared=True)
                assert is_busy(second, "report")


def test_a_hash_tag_lets_clients_of_envoy_share_permits_with_direct_ones(programs: Programs) -> None:
    server = programs.redis()
    envoy = programs.envoy([server])
    with Client(envoy.url, key_prefix="{locks}:") as proxied, Client(server.url, key_prefix="{locks}:") as direct:
        locks = [client.lock("convert", limit=3) for client in [proxied, direct] * 3]
        assert sum(lock.acquire(blocking=False) for lock in locks) == 3


def test_twemproxy_with_several_connections_grants_free_fenced_locks(programs: Programs) -> None:
    with Client(programs.twemproxy([programs.redis()], connections=4).url) as client:

        def work(number: int) -> None:
            # A key that an attempt has left behind would outlast the wait.
            with client.lock(f"ledger/{number}", fence=True, ttl=5 * PATIENCE_S, wait=PATIENCE_S) as lock:
                assert lock.fence

        with ThreadPoolExecutor(4) as pool:
            list(pool.map(work, range(200)))
