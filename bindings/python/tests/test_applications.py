"""What applications and their tools do with a client: pools, workers, frozen time, monitoring and packaging."""

import ast
import asyncio
import graphlib
import pickle
import re
import runpy
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import cloudpickle
import pytest
from conftest import NOWHERE, PACKAGE, ask, in_thread, until
from freezegun import freeze_time

from libredlock import AsyncClient, Client, LockLostError, NoQuorumError, NotAcquiredError, _native, testing


def test_an_explicit_ttl_keeps_its_meaning(client: Client, name: str) -> None:
    for options, extends in (({}, True), ({"ttl": 10}, False), ({"ttl": 10.0}, False), ({"auto_extend": False}, False)):
        terms = client.lock(name, **options)._request.terms
        assert (terms.ttl_ms, terms.extends_itself) == (10_000, extends)


@pytest.mark.parametrize("limit", [{"wait": 120}, {"retries": 1000}])
def test_skip_waits_if_it_is_given_a_limit(client: Client, name: str, limit: dict[str, Any]) -> None:
    assert client.lock(name, ttl=0.3).acquire()
    assert client.locked(name, skip=True, **limit)(lambda: "ran")() == "ran"


@pytest.mark.parametrize("has_contexts", [True, False])
def test_the_next_job_of_a_pool_thread_waits_for_the_lock(client: Client, name: str, has_contexts: bool) -> None:
    lock = client.lock(name, ttl=600)

    async def main() -> None:
        loop = asyncio.get_running_loop()
        loop.set_default_executor(ThreadPoolExecutor(1))
        run = asyncio.to_thread if has_contexts else lambda call: loop.run_in_executor(None, call)
        await run(lock.__enter__ if has_contexts else lock.acquire)
        second = asyncio.ensure_future(run(lock.acquire))
        while not second.done() and not client._calls.handle.waits:
            await asyncio.sleep(0.01)
        lock.__exit__(None, None, None)
        assert await second and lock.locked()

    asyncio.run(main())
    lock.release()


def test_a_job_that_does_wait_for_itself_is_told(client: Client, name: str) -> None:
    def nest() -> None:
        with (lock := client.lock(name)), lock:
            pass

    with ThreadPoolExecutor(1) as pool, pytest.raises(RuntimeError, match="already holds"):
        pool.submit(nest).result(120)
    lock = client.lock(name, ttl=5)
    assert isinstance(in_thread(lambda: lock.acquire() and lock.acquire()), RuntimeError)


def test_a_client_travels_to_a_worker_as_its_settings(urls: list[str], name: str, place: Any) -> None:
    client = Client(urls[0], key_prefix="shop:", node_timeout=2)
    job = client.locked(name, skip=True)(lambda: "ran")
    worker = [sys.executable, "-c", "import pickle, sys; print(pickle.load(sys.stdin.buffer)())"]

    def run() -> bytes:
        return subprocess.run(worker, input=cloudpickle.dumps(job), capture_output=True, timeout=300, **place).stdout

    with client.lock(name):
        assert run() == b"None\n"
        assert asyncio.run(pickle.loads(pickle.dumps(AsyncClient(urls[0], node_timeout=2))).inspect(f"shop:{name}")).held
    assert run() == b"ran\n"


def test_waits_go_on_while_time_is_frozen(client: Client, name: str) -> None:
    holder = client.lock(name, ttl=600)
    holder.take()
    with freeze_time("2030-01-31"):
        assert not client.lock(name).acquire(timeout=0.1) and not holder.lost.wait(0.05)
        threading.Timer(0.2, holder.release).start()
        with client.lock(name):
            pass
        for wait in (Client(NOWHERE).wait_ready, lambda seconds: asyncio.run(AsyncClient(NOWHERE).wait_ready(seconds))):
            with pytest.raises(NoQuorumError):
                wait(0.1)


def test_a_loss_in_the_test_mode_does_not_cancel_the_test() -> None:
    async def test() -> None:
        with pytest.raises(LockLostError):
            async with AsyncClient().lock("orders/42") as lock:
                testing.lose("orders/42")
                lock.ensure_held()
        for _ in range(2):
            await asyncio.sleep(0)

    with testing.mode("bypass"):
        asyncio.run(test())


@pytest.mark.parametrize("kind", [Client, AsyncClient])
def test_each_node_has_its_own_counters(urls: list[str], name: str, kind: Any) -> None:
    client = kind([*urls[:2], NOWHERE], node_timeout=2)
    acquired = client.lock(name, ttl=5).acquire(timeout=60)
    assert acquired is True or asyncio.run(acquired)
    up, _, down = client.node_stats()
    assert up.url == urls[0] and up.is_up and up.requests >= up.replies > 0 and up.latency_sum > 0
    assert down.url == NOWHERE and not down.is_up and down.replies == 0 and "refused" in down.note


def test_min_replicas_needs_a_replica(urls: list[str], name: str) -> None:
    with Client(urls[0], min_replicas=1) as client, pytest.raises(NoQuorumError, match="0 of 1 replicas"):
        client.wait_ready(60)
        client.lock(name, wait=0).take()


def test_warnings_about_many_locks_are_summarised(urls: list[str], name: str, caplog: Any) -> None:
    with Client(urls[0], node_timeout=5) as client:
        locks = [client.lock(f"{name}-{number}") for number in range(200)]
        assert all(lock.acquire() for lock in locks)
        ask(urls[0], "del", *(lock.name for lock in locks))
        until(lambda: f'lock lost: "{name}' in caplog.text)
    # A closed client has its summary at once.
    until(lambda: "more locks were lost" in caplog.text)
    # The background thread may still be logging a warning that it fetched before the close.
    until(lambda: len(caplog.records) >= 6)
    assert len(caplog.records) == 6


def test_a_message_leaves_the_name_of_a_lock_as_it_is(client: Client, name: str) -> None:
    with client.lock(f"{name}/delay_ms"), pytest.raises(NotAcquiredError, match="/delay_ms"):
        client.lock(f"{name}/delay_ms", wait=0).take()


def test_the_hook_for_pyinstaller_names_the_library() -> None:
    from libredlock._pyinstaller import hook_directories

    hook = runpy.run_path(str(Path(*hook_directories(), "hook-libredlock.py")))
    assert hook["binaries"] == [(_native.lib._name, "libredlock")]


def test_an_installation_in_cygwin_stops_and_names_the_alternatives() -> None:
    program = "import runpy, setuptools, sys; sys.platform = 'cygwin'; runpy.run_path(sys.argv[1])"
    run = subprocess.run([sys.executable, "-c", program, PACKAGE / "setup.py"], capture_output=True, text=True, timeout=300)
    assert run.returncode == 1 and run.stderr.startswith("libredlock does not run in Cygwin. Use Python for Windows, or WSL")


def test_the_readme_has_no_link_that_is_dead_on_pypi() -> None:
    links = re.findall(r"\]\((.*?)\)", (PACKAGE / "README.md").read_text())
    assert links and all(link.startswith("https://") for link in links)


def test_no_modules_import_each_other_in_a_cycle() -> None:
    imports = {}
    for file in (PACKAGE / "libredlock").glob("*.py"):
        nodes = [node for node in ast.walk(ast.parse(file.read_text())) if isinstance(node, ast.ImportFrom) and node.level]
        imports[file.stem] = {node.module or alias.name for node in nodes for alias in node.names}
    assert list(graphlib.TopologicalSorter(imports).static_order())[-1] == "__init__"
