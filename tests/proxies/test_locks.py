"""What must work on every deployment."""

import contextlib
import json
from concurrent.futures import ThreadPoolExecutor, wait
from typing import Any

import pytest
from libredlock import Client, ConfigError, LockLostError

from conftest import Deployment, is_busy
from programs import PATIENCE_S, wait_for

TYPES: dict[str, dict[str, Any]] = {
    "plain": {},
    "fenced": {"fence": True},
    "read": {"shared": True},
    "minimum": {"min_hold": 0.8},
    "fenced_minimum": {"fence": True, "min_hold": 0.8},
}
each_type = pytest.mark.parametrize("options", TYPES.values(), ids=list(TYPES))


@each_type
def test_a_key_lasts_as_long_as_its_lease(deployment: Deployment, client: Client, name: str, options: dict[str, Any]) -> None:
    with client.lock(name, ttl=100, wait=5, **options) as lock:
        assert 90_000 < deployment.life_ms(name) <= 101_000
        lock.extend(300)
        assert 290_000 < deployment.life_ms(name) <= 301_000
    wait_for(lambda: deployment.life_ms(name) == -2)


@each_type
def test_a_waiter_gets_the_lock_after_its_release(client: Client, rival: Client, name: str, options: dict[str, Any]) -> None:
    def work() -> None:
        with rival.lock(name, wait=PATIENCE_S):
            assert is_busy(client, name, **options)

    with ThreadPoolExecutor() as pool:
        with client.lock(name, ttl=300, wait=5, **options):
            waiter = pool.submit(work)
            assert not wait([waiter], timeout=0.5).done
        waiter.result()


@each_type
def test_an_extension_finds_a_loss(deployment: Deployment, client: Client, name: str, options: dict[str, Any]) -> None:
    lock = client.lock(name, ttl=300, **options)
    assert lock.acquire(timeout=5)
    deployment.entry.ask("SET", deployment.prefix + name, "another", "PX", 300_000)

    with pytest.raises(LockLostError):
        lock.extend(300)
    with pytest.raises(LockLostError):
        lock.release()
    assert deployment.entry.ask("GET", deployment.prefix + name) == "another"


def test_auto_extension_keeps_a_lock_until_it_is_lost(deployment: Deployment, client: Client, rival: Client, name: str) -> None:
    lock = client.lock(name, ttl=4, auto_extend=True)
    assert lock.acquire(timeout=5)
    assert not lock.lost.wait(5)
    assert is_busy(rival, name)

    deployment.entry.ask("DEL", deployment.prefix + name)
    assert lock.lost.wait(PATIENCE_S)


def test_fencing_tokens_grow(client: Client, rival: Client, name: str) -> None:
    last = 0
    for holder in [client, rival] * 5:
        with holder.lock(name, fence=True, wait=5) as lock:
            assert lock.fence and lock.fence > last
            last = lock.fence


def test_a_writer_is_refused_until_the_last_reader_has_left(client: Client, rival: Client, name: str) -> None:
    with client.lock(name, shared=True, wait=5):
        assert not is_busy(rival, name, shared=True)
        assert is_busy(rival, name)
    assert not is_busy(rival, name)


def test_a_semaphore_has_as_many_holders_as_permits(client: Client, rival: Client, name: str) -> None:
    with client.lock(name, limit=3, wait=5), rival.lock(name, limit=3, wait=5):
        with client.lock(name, limit=3, wait=5) as third:
            third.extend(30)
            assert not rival.lock(name, limit=3).acquire(timeout=0.5)
        assert not is_busy(rival, name, limit=3)


def test_a_multi_lock_holds_all_of_its_names(client: Client, rival: Client, name: str) -> None:
    names = [f"{{{name}}}:{part}" for part in "abc"]
    with client.lock(names, fence=True, wait=5) as lock:
        lock.extend(30)
        assert all(is_busy(rival, one) for one in names)
    assert not any(is_busy(rival, one) for one in names)


@pytest.mark.parametrize("fence", [False, True])
@pytest.mark.parametrize("tags", [("", ""), ("{a}", ""), ("{a}", "{b}")])
def test_a_proxy_gets_no_multi_lock_without_a_common_hash_tag(
    deployment: Deployment, client: Client, rival: Client, name: str, tags: tuple[str, str], fence: bool
) -> None:
    names = [f"{tags[0]}{name}/from", f"{tags[1]}{name}/to"]
    if deployment.kind in ("haproxy", "kvrocks") or "{" in deployment.prefix:
        with client.lock(names, fence=fence, wait=5):
            assert all(is_busy(rival, one) for one in names)
        return

    # The first call may begin before the client is connected, and the second begins afterwards.
    for _ in range(2):
        with pytest.raises(ConfigError, match="behind a proxy.*same hash tag"):
            client.lock(names, fence=fence).acquire(timeout=PATIENCE_S)
    assert not any(is_busy(rival, one) for one in names)


def test_a_minimum_hold_time_outlasts_the_release(deployment: Deployment, client: Client, rival: Client, name: str) -> None:
    assert not is_busy(client, name, ttl=300, min_hold=50)
    assert is_busy(rival, name)
    assert 40_000 < deployment.life_ms(name) < 60_000


def test_a_close_releases_all_locks(client: Client, rival: Client, name: str) -> None:
    types = [TYPES["plain"], TYPES["fenced"], TYPES["read"]]
    locks = {f"{name}/{number}": client.lock(f"{name}/{number}", ttl=300, **one) for number, one in enumerate(types)}
    assert all(lock.acquire(timeout=5) for lock in locks.values())

    client.close(release=True, timeout=PATIENCE_S)
    assert not any(is_busy(rival, one) for one in locks)


def test_a_forced_unlock_removes_all_readers_and_permits(deployment: Deployment, client: Client, name: str) -> None:
    for kind in "--shared", "--limit=3":
        for _ in range(3):
            assert deployment.redlock("lock", "--ttl=30s", kind, name).returncode == 0
        assert client.force_unlock(name) == 3


def test_the_doctor_finds_no_error(deployment: Deployment) -> None:
    done = deployment.redlock("doctor")
    # 1 stands for warnings, such as that these servers keep no data on disk.
    assert done.returncode in (0, 1), done.stdout + done.stderr
    assert "error:" not in done.stdout
    assert "ACL SETUSER" not in done.stdout


def test_the_cli_lists_the_locks_or_says_why_not(deployment: Deployment, client: Client, name: str) -> None:
    names = [f"{name}/{number}" for number in range(8)]
    with contextlib.ExitStack() as held:
        for one in names:
            held.enter_context(client.lock(one, wait=5))
        status = deployment.redlock("status")
        top = deployment.redlock("--json", "top", "--count=1")

    if deployment.kind.startswith("twemproxy"):
        assert "SCAN" in status.stderr
        assert "SCAN" in top.stdout + top.stderr
    elif deployment.kind == "envoy_routes":
        # SCAN has no key, and so no route.
        assert "cannot list the locks" in status.stderr
        assert "no upstream host" in top.stdout + top.stderr
    else:
        assert (status.returncode, top.returncode) == (0, 0), status.stderr + top.stderr
        assert all(one in status.stdout for one in names), status.stdout
        assert json.loads(top.stdout)["locks"][f"{name}/*"] == len(names)
