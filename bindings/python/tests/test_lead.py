"""What only Python's leaders do: they check their functions, and are cancelled in asyncio and trio."""

import asyncio
import os
import signal

import anyio
import pytest
from conftest import servers

from libredlock import AsyncClient, ClosedError, ConfigError, Term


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


def departures(caplog: pytest.LogCaptureFixture) -> list[str]:
    return [f"{record.levelname} {record.message}" for record in caplog.records if "left the election" in record.message]


@pytest.mark.parametrize("error", [OSError("no database %s\nERROR a second line"), ClosedError("another client is closed")])
def test_an_error_of_a_coroutine_is_logged_once(
    urls: list[str], name: str, caplog: pytest.LogCaptureFixture, error: Exception
) -> None:
    async def run(term: Term) -> None:
        raise error

    with pytest.raises(type(error)):
        asyncio.run(AsyncClient(urls, node_timeout=2).lead(name, run))
    assert departures(caplog) == [f"WARNING left the election for {name!r}: {type(error).__name__}: {str(error)!r}"]


def test_an_error_that_cannot_be_printed_reaches_the_caller(urls: list[str], name: str) -> None:
    class Unprintable(Exception):
        def __str__(self) -> str:
            raise AttributeError

    async def run(term: Term) -> None:
        raise Unprintable

    with pytest.raises(Unprintable):
        asyncio.run(AsyncClient(urls, node_timeout=2).lead(name, run))


def test_a_subclass_with_a_campaign_of_its_own_can_lead(urls: list[str], name: str) -> None:
    class Mailer(AsyncClient):
        _campaign = "spring"

    async def run(term: Term) -> str:
        return "sent"

    assert asyncio.run(Mailer(urls, node_timeout=2).lead(name, run)) == "sent"


def test_a_refused_login_of_a_task_is_logged_once(urls: list[str], name: str, caplog: pytest.LogCaptureFixture) -> None:
    async def run(term: Term) -> None:
        pytest.fail("it leads without a login")

    with pytest.raises(ConfigError):
        asyncio.run(AsyncClient(urls[0].replace("//", "//nobody:wrong@"), node_timeout=2).lead(name, run))
    [warning] = departures(caplog)
    assert "WRONGPASS" in warning


@pytest.mark.parametrize("end", ["cancel", "close", "release"])
def test_a_stop_or_a_close_of_tasks_is_not_logged(urls: list[str], name: str, caplog: pytest.LogCaptureFixture, end: str) -> None:
    async def body() -> list[object]:
        mine, leading = AsyncClient(urls, node_timeout=2), asyncio.Event()

        async def run(term: Term) -> None:
            leading.set()
            await asyncio.sleep(300)

        tasks = [asyncio.create_task(mine.lead(name, run)) for _ in range(2)]
        await leading.wait()
        if end == "cancel":
            for task in tasks:
                task.cancel()
        else:
            await mine.close(release=end == "release")
        return await asyncio.gather(*tasks, return_exceptions=True)

    assert {type(result) for result in asyncio.run(body())} == {asyncio.CancelledError if end == "cancel" else ClosedError}
    assert departures(caplog) == []
