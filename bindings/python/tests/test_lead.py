"""One of several clients leads, and another one takes over."""

import asyncio
import os
import signal
import subprocess
import sys
import threading
import time

import anyio
import pytest
from conftest import NOWHERE, servers

from libredlock import AsyncClient, Client, ClosedError, NotAcquiredError, testing


def test_the_function_runs_while_its_client_leads_and_its_result_is_returned(client, name):
    told = []

    def run(term):
        assert term.name == name and term.fence > 0 and not term.stop.wait(4.2) and client.inspect(name).held
        told.append("at work")
        return "done"

    # Without an extension, the term would end after two thirds of the TTL.
    assert client.lead(name, run, ttl=6, fence=True, on_change=told.append) == "done"
    assert told == [True, "at work", False] and not client.inspect(name).held


def test_the_next_client_leads_as_soon_as_the_function_ends(client, urls, name):
    inside, most = 0, 0

    def run(term):
        nonlocal inside, most
        inside += 1
        most = max(most, inside)
        time.sleep(0.05)
        inside -= 1
        return term.fence

    fences = []
    with Client(urls, node_timeout=2, retry_count=0) as other:
        threads = [
            threading.Thread(target=lambda one=one: fences.append(one.lead(name, run, ttl=60, fence=True)), daemon=True)
            for one in (client, other) * 3
        ]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join(120)
    assert most == 1 and len(set(fences)) == 6


def test_an_exception_of_the_function_ends_leadership(client, name):
    told = []
    with pytest.raises(ZeroDivisionError):
        client.lead(name, lambda term: 1 / 0, ttl=60, on_change=told.append)
    assert told == [True, False] and not client.inspect(name).held
    with pytest.raises(ZeroDivisionError):
        client.lead(name, lambda term: None, ttl=60, on_change=lambda leads: 1 / 0)
    assert not client.inspect(name).held


def test_another_client_takes_over_from_one_that_crashed(client, urls, name):
    program = f"""
import os
from libredlock import Client
def run(term):
    print("leading", flush=True)
    os.kill(os.getpid(), 9)
Client({urls!r}).lead({name!r}, run, ttl=1)
"""
    subprocess.run([sys.executable, "-c", program], timeout=300)
    assert client.lead(name, lambda term: "next") == "next"


def test_a_leader_without_nodes_stops_in_time_and_leads_again(name, caplog):
    left = []

    def run(term):
        if left:
            return "again"
        os.kill(pid, signal.SIGSTOP)
        assert term.stop.wait(60)
        left.append(term._lock.remaining)
        os.kill(pid, signal.SIGCONT)

    with servers(1) as (urls, [pid]), Client(urls) as client:
        assert client.lead(name, run, ttl=6) == "again"
    assert 0 < left[0] <= 2
    assert f"no longer leading {name!r}, because" in caplog.text


def test_closing_the_client_ends_a_leader_and_those_who_wait(urls, name):
    client, led = Client(urls, node_timeout=2), threading.Event()
    results = []

    def lead():
        def run(term):
            led.set()
            term.stop.wait(60)

        try:
            client.lead(name, run, ttl=6)
        except ClosedError:
            results.append("closed")

    threads = [threading.Thread(target=lead, daemon=True) for _ in range(2)]
    for thread in threads:
        thread.start()
    assert led.wait(120)
    client.close()
    for thread in threads:
        thread.join(120)
    assert results == ["closed"] * 2


def test_functions_that_could_not_run_are_refused_at_once(client, urls, name):
    async def coroutine(term):
        pass

    for wrong in (lambda: None, coroutine, lambda term, more: None):
        with pytest.raises(TypeError):
            client.lead(name, wrong)
    with pytest.raises(TypeError, match="not awaited"):
        client.lead(name, lambda term: None, on_change=coroutine)
    with pytest.raises(TypeError, match="not a coroutine function"):
        asyncio.run(AsyncClient(urls).lead(name, lambda term: None))


def test_without_a_server_everybody_leads_or_nobody():
    client = Client(NOWHERE)
    with testing.mode("bypass"):
        assert client.lead("x", lambda term: client.lead("x", lambda term: "both")) == "both"
    with testing.mode("fail"), pytest.raises(NotAcquiredError):
        client.lead("x", lambda term: None)


@pytest.fixture(params=["asyncio", "trio"])
def start(request):
    def start(body):
        async def main():
            with anyio.fail_after(300):
                return await body()

        return anyio.run(main, backend=request.param)

    return start


def test_a_coroutine_leads_and_the_next_one_follows(start, urls, name, client):
    told = []

    async def body():
        async with AsyncClient(urls, node_timeout=2) as mine, anyio.create_task_group() as group:

            async def run(term):
                assert client.inspect(name).held and term.fence
                await anyio.sleep(0.05)

            async def lead():
                await mine.lead(name, run, ttl=60, fence=True, on_change=told.append)

            for _ in range(3):
                group.start_soon(lead)

    start(body)
    assert told == [True, False] * 3 and not client.inspect(name).held


def test_a_coroutine_without_nodes_is_cancelled_in_time_and_leads_again(start, name):
    left = []

    async def body():
        async with AsyncClient(urls) as client:

            async def run(term):
                if left:
                    return "again"
                os.kill(pid, signal.SIGSTOP)
                try:
                    await anyio.sleep(60)
                finally:
                    left.append(term._lock.remaining)
                    assert term.stop.is_set()
                    os.kill(pid, signal.SIGCONT)

            return await client.lead(name, run, ttl=6)

    with servers(1) as (urls, [pid]):
        assert start(body) == "again"
    assert 0 < left[0] <= 2


def test_a_coroutine_whose_lock_is_gone_is_cancelled_at_once(start, urls, name, client):
    terms = []

    async def body():
        async with AsyncClient(urls, node_timeout=2) as mine:

            async def run(term):
                terms.append(term)
                if len(terms) < 2:
                    client.unlock(name, term._lock.token)
                    await anyio.sleep(50)

            await mine.lead(name, run, ttl=60)

    start(body)
    assert len(terms) == 2 and terms[0].stop.is_set()


def test_a_leader_that_is_cancelled_from_outside_releases_its_lock(start, urls, name, client):
    async def body():
        async with AsyncClient(urls, node_timeout=2) as mine:
            leading = anyio.Event()

            async def run(term):
                leading.set()
                await anyio.sleep(50)

            async with anyio.create_task_group() as group:
                for _ in range(2):
                    group.start_soon(mine.lead, name, run)
                await leading.wait()
                group.cancel_scope.cancel()

    start(body)
    assert client.lock(name, ttl=1).acquire(timeout=120)


def test_an_exception_of_a_coroutine_ends_leadership(start, urls, name, client):
    async def run(term):
        raise ZeroDivisionError

    async def body():
        async with AsyncClient(urls, node_timeout=2) as mine:
            await mine.lead(name, run)

    with pytest.raises(ZeroDivisionError):
        start(body)
    assert client.lock(name, ttl=1).acquire(timeout=120)
