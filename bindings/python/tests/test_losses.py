"""What a program is told about the loss of a lock, and about who holds one."""

import asyncio
import logging
import os
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest
from conftest import ROOT, ask, servers, until

from libredlock import AsyncClient, Client, LockLostError


def delete(url, name):
    ask(url, "del", name)


def test_the_exception_and_the_log_say_why_a_lock_was_lost(name, caplog):
    with servers(1) as ([url], [pid]), Client(url) as client:
        with pytest.raises(LockLostError, match="missing or taken by another owner on node 1"):
            with client.lock(name, ttl=30):
                delete(url, name)
        with pytest.raises(LockLostError, match="reached its maximum hold time"):
            with client.lock(name, ttl=2, auto_extend=True, max_hold=0.5) as lock:
                assert lock.lost.wait(120)
                lock.ensure_held()
        lock = client.lock(name, ttl=6, auto_extend=True)
        lock.acquire()
        os.kill(pid, signal.SIGKILL)
        until(lambda: "could not be extended and ends in" in caplog.text)
        assert lock.locked() and "refused" in caplog.text
        assert lock.lost.wait(120)
        with pytest.raises(LockLostError, match="too few nodes have extended it") as lost:
            lock.ensure_held()
        assert lost.value.nodes[0].url == url
        until(lambda: "too few nodes have extended it" in caplog.text)


def test_an_event_loop_says_why_in_the_exception(urls, name, caplog):
    async def work():
        async with AsyncClient(urls[0], node_timeout=2) as client:
            async with client.lock(name, ttl=30, auto_extend=True):
                delete(urls[0], name)
                await asyncio.sleep(120)

    with pytest.raises(LockLostError, match="its key was deleted"):
        asyncio.run(work())
    assert not caplog.records


def test_a_wait_for_oneself_and_one_for_ever_are_warnings(urls, name, caplog, until_explained):
    caplog.set_level(logging.INFO, "libredlock")
    with Client(urls[0], node_timeout=2) as client, client.lock(name, ttl=30):
        with ThreadPoolExecutor(9) as pool, until_explained(client):
            list(pool.map(lambda _: client.lock(name, ttl=30).acquire(), range(9)))
        [record] = caplog.records
        assert record.levelno == logging.INFO and "held by this client" in record.getMessage()
    caplog.clear()
    with Client(urls[0], node_timeout=2) as client:
        held = client.lock(name)
        assert held.acquire()
        with until_explained(client):
            client.lock(name, ttl=30).acquire()
        held.release()
        assert [record.levelno for record in caplog.records] == [logging.WARNING] and "waits for itself" in caplog.text
    caplog.clear()
    ask(urls[0], "set", name, "cache")

    async def wait():
        async with AsyncClient(urls[0], node_timeout=2) as client:
            with until_explained(client):
                await client.lock(name, ttl=30).acquire()

    asyncio.run(wait())
    assert [record.levelno for record in caplog.records] == [logging.WARNING] and "never expires" in caplog.text


def test_an_inspection_has_all_holders(client, urls, name):
    with Client(urls, node_timeout=2, label="reader") as other:
        theirs, mine = (one.lock(name, ttl=30, shared=True) for one in (other, client))
        assert theirs.acquire() and mine.acquire()
        found = {holder.token: holder for holder in client.inspect(name).holders}
        assert set(found) == {theirs.token, mine.token}
        assert found[mine.token].is_own and found[theirs.token].label == "reader" and 0 < found[theirs.token].remaining <= 30
        for token in found:
            client.unlock(name, token)
        assert client.inspect(name).holders == []


STEPPED = """
import asyncio, ctypes, os, sys, time
from libredlock import AsyncClient, Client
step, urls = ctypes.CDLL(None).step_clock, os.environ["NODES"].split(",")

with Client(urls, node_timeout=5).lock(sys.argv[1], ttl=60, auto_extend=True) as lock:
    for pause in 0, 1.2:
        step(3600)
        time.sleep(pause)
        lock.ensure_held()

async def work():
    async with AsyncClient(urls, node_timeout=5).lock(sys.argv[1], ttl=60, auto_extend=True) as lock:
        for pause in 0, 1.2:
            step(3600)
            await asyncio.sleep(pause)
            assert lock.remaining > 30

asyncio.run(work())
"""


def test_looking_at_a_lock_after_the_clock_was_set_forward_does_not_end_it(place, name, tmp_path):
    subprocess.run(["cc", "-shared", "-fPIC", ROOT / "tests/support/clock.c", "-o", tmp_path / "clock.so"], check=True)
    place["env"]["LD_PRELOAD"] = str(tmp_path / "clock.so")
    subprocess.run([sys.executable, "-c", STEPPED, name], check=True, timeout=120, **place)
