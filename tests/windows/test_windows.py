"""What the Python package does differently on Windows: the event loops, Ctrl-C, file names and the certificate store."""

import asyncio
import gc
import os
import re
import shutil
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import libredlock
import pytest
from libredlock import AsyncClient, Client, RedlockError

ROOT = Path(__file__).parents[2]
NODES = os.environ["REDLOCK_NODES"].split(",")
PATIENT: dict[str, Any] = {"node_timeout": 4, "connect_timeout": 10}

needs_tls = pytest.mark.skipif("TLS_URL" not in os.environ, reason="no server speaks TLS")


def until(check: Callable[[], object]) -> None:
    deadline = time.monotonic() + 60
    while not check():
        assert time.monotonic() < deadline
        time.sleep(0.02)


def readers() -> set[threading.Thread]:
    """Returns the threads that wait for a socket on behalf of an event loop."""
    frames = sys._current_frames()

    def is_reader(thread: threading.Thread) -> bool:
        frame = frames.get(thread.ident or 0)
        while frame is not None and not frame.f_code.co_filename.endswith("_windows.py"):
            frame = frame.f_back
        return frame is not None

    return {thread for thread in threading.enumerate() if thread.name == "redlock" and is_reader(thread)}


async def take_turns(client: AsyncClient) -> None:
    inside: list[int] = []

    async def work(number: int) -> None:
        async with client.lock("windows/turns"):
            inside.append(number)
            await asyncio.sleep(0.001)
            assert inside == [number]
            inside.clear()

    await asyncio.gather(*map(work, range(20)))


def test_the_first_example_of_the_manual_runs_with_the_installed_package() -> None:
    assert Path(libredlock.__file__).parents[1].name == "site-packages" and "REDLOCK_LIBRARY" not in os.environ
    example = re.findall(r"```python\n(.*?)```", (ROOT / "docs/python.md").read_text("utf-8"), re.DOTALL)[0]
    environment = {**os.environ, "REDLOCK_SERVERS": f"{NODES[0]}?timeout=4s&connect_timeout=10s"}
    run = subprocess.run([sys.executable, "-c", example], env=environment, capture_output=True, text=True, timeout=300)
    assert (run.returncode, run.stderr) == (0, "") and "shipped" in run.stdout


def test_a_client_moves_between_proactor_and_selector_loops_and_leaves_no_thread() -> None:
    before, client = readers(), AsyncClient(NODES, **PATIENT)
    for factory in (asyncio.new_event_loop, asyncio.new_event_loop, asyncio.SelectorEventLoop, asyncio.new_event_loop):
        loop = factory()
        loop.run_until_complete(take_turns(client))
        assert len(readers() - before) == (type(loop).__name__ == "ProactorEventLoop")
        loop.close()
        until(lambda: readers() <= before)


@pytest.mark.parametrize("is_closed", [True, False])
def test_the_thread_ends_with_its_client_while_the_loop_runs(is_closed: bool) -> None:
    async def main() -> None:
        before, client = readers(), AsyncClient(NODES, **PATIENT)
        await take_turns(client)
        assert readers() - before
        if is_closed:
            await client.close()
        else:
            del client
            gc.collect()
        await asyncio.to_thread(until, lambda: readers() <= before)

    asyncio.run(main())


def test_a_loop_that_holds_a_lock_sleeps() -> None:
    async def main() -> float:
        async with AsyncClient(NODES, **PATIENT) as client, client.lock("windows/idle"):
            begun = time.process_time()
            await asyncio.sleep(4)
            return time.process_time() - begun

    assert asyncio.run(main()) < 0.4


def test_ctrl_c_ends_a_wait() -> None:
    before = signal.signal(signal.SIGINT, signal.default_int_handler)
    with Client(NODES, **PATIENT) as holder, Client(NODES, **PATIENT) as waiter, holder.lock("windows/busy"):
        begun = time.monotonic()
        with pytest.raises(KeyboardInterrupt):
            threading.Timer(1, signal.raise_signal, [signal.SIGINT]).start()
            waiter.lock("windows/busy").take(120)
        assert time.monotonic() - begun < 60
    signal.signal(signal.SIGINT, before)


def test_localhost_reaches_a_server_that_listens_only_on_ipv4() -> None:
    with Client(NODES[0].replace("127.0.0.1", "localhost"), **PATIENT) as client, client.lock("windows/name"):
        assert client.inspect("windows/name").held


@needs_tls
def test_tls_trusts_a_file_whose_name_is_not_ascii(tmp_path: Path) -> None:
    authority = shutil.copy(os.environ["TLS_CA"], tmp_path / "Autorité 証明.pem")
    with Client(os.environ["TLS_URL"], tls_ca_file=authority, **PATIENT) as client, client.lock("windows/tls"):
        assert client.inspect("windows/tls").held


@needs_tls
def test_the_certificate_store_does_not_trust_a_private_authority() -> None:
    with pytest.raises(RedlockError, match="not signed by a trusted CA"), Client(os.environ["TLS_URL"], **PATIENT) as client:
        client.lock("windows/tls").take(0)
