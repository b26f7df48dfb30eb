"""Scheduled jobs. The shared scenarios have the rules for runs, and these tests what only Python has."""

import asyncio
import functools
import signal
import subprocess
import sys
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from typing import Any

import anyio
import pytest
from conftest import ask, own_server, until

from libredlock import AsyncClient, Client, InvalidError, Lock, LockLostError, testing

HOUR = timedelta(hours=1)


def never() -> None:
    pytest.fail("the job ran")


def state(client: Client, name: str) -> str | None:
    run = client.inspect(name).last_run
    return None if run is None else run.state


@pytest.fixture
def memory(name: str) -> str:
    return f"memory://per-process/{name}"


def test_a_decorated_job_runs_once_for_each_name_and_interval(memory: str, name: str) -> None:
    @Client(memory).once(lambda shop: f"{name}/{shop}", every=HOUR)
    def report(shop: str, pages: int = 1) -> int:
        return pages

    assert [report("a", pages=2), report("a"), report("b")] == [2, None, 1]
    testing.advance_memory(HOUR, memory)
    assert report("a") == 1


@pytest.mark.parametrize("backend", ["asyncio", "trio"])
def test_a_decorated_coroutine_runs_once(memory: str, name: str, backend: str) -> None:
    @AsyncClient(memory).once(name, every=HOUR)
    async def report(pages: int) -> int:
        return pages

    assert [anyio.run(report, 2, backend=backend) for _ in range(2)] == [2, None]


def test_a_job_may_take_its_lock_but_not_release_it(client: Client, name: str) -> None:
    def job(lock: Lock) -> int | None:
        lock.ensure_held()
        for refused in (lock.release, lock.detach, lock.drop_min_hold, lock.acquire):
            with pytest.raises(RuntimeError, match="only once"):
                refused()
        return lock.fence

    assert client.once(name, job, every=HOUR, fence=True)
    run = client.inspect(name).last_run
    assert run and run.last_success and abs(datetime.now(UTC) - run.last_success) < HOUR


def test_mistakes_are_refused_before_a_run_begins(client: Client, name: str) -> None:
    async def coroutine() -> None:
        pass

    for work in (coroutine, lambda first, second: None, None):
        with pytest.raises(TypeError):
            client.once(name, work, every=HOUR)
    for option in ("min_hold", "shared", "limit"):
        with pytest.raises(TypeError, match=f"has no option '{option}'"):
            client.once(name, never, every=HOUR, **{option: 2})
    for every in (-1, 0, 0.5, 86_400_000):
        with pytest.raises(InvalidError):
            client.once(name, every=every)
    with pytest.raises(TypeError, match="resume must be True or False"):
        client.once(name, never, every=HOUR, resume="no")
    assert state(client, name) is None


@pytest.mark.parametrize("is_main", [True, False])
def test_a_stop_ends_a_standby_but_not_a_job(client: Client, name: str, is_main: bool) -> None:
    stop = threading.Event()

    def stand_by() -> object:
        return client.once(name, never, every=HOUR, stop=stop)

    def job(lock: Lock) -> str:
        with ThreadPoolExecutor(2) as pool:
            pool.submit(lambda: (until(lambda: client._calls.handle.waits), stop.set()))
            assert (stand_by() if is_main else pool.submit(stand_by).result(120)) is None
        lock.ensure_held()
        return "done"

    assert client.once(name, job, every=HOUR, stop=stop) == "done"
    until(lambda: state(client, name) == "done")
    assert client.once(f"{name}-later", never, every=HOUR, stop=stop) is None


def test_a_standby_that_gets_the_run_just_after_its_stop_leaves_it_to_another(client: Client, name: str) -> None:
    class Unnoticed(threading.Event):
        """Wakes nobody, as if the thread that waits for it had no turn."""

        def wait(self, timeout: float | None = None) -> bool:
            return threading.Event().wait(timeout)

    stop, standbys = Unnoticed(), []

    def job() -> None:
        standbys.append(pool.submit(client.once, name, lambda: "begun", every=HOUR, stop=stop))
        until(lambda: client._calls.handle.waits)
        stop.set()
        sys.exit()

    with ThreadPoolExecutor(1) as pool, pytest.raises(SystemExit):
        client.once(name, job, every=HOUR)
    assert standbys[0].result() is None
    assert client.once(name, lambda: "again", every=HOUR, resume=True) == "again"


def test_an_error_after_a_stop_is_no_failure(client: Client, name: str) -> None:
    stop = threading.Event()

    def job() -> None:
        stop.set()
        raise OSError("the database is closed")

    with pytest.raises(OSError):
        client.once(name, job, every=HOUR, stop=stop)
    assert client.once(name, lambda: "again", every=HOUR, resume=True) == "again"


@pytest.mark.parametrize("end", ["stop", "close", "exit", "interrupt"])
def test_an_error_just_before_a_stop_is_no_failure(urls: list[str], client: Client, name: str, end: str) -> None:
    stopped, stop = Client(urls, node_timeout=2), threading.Event()
    interrupt = functools.partial(signal.default_int_handler, signal.SIGINT, None)
    shut_down = {"stop": stop.set, "close": stopped.close, "exit": sys.exit, "interrupt": interrupt}[end]

    def job() -> None:
        signal.setitimer(signal.ITIMER_REAL, 0.05)
        raise OSError("its child process was stopped")

    before = signal.signal(signal.SIGALRM, lambda *_: shut_down())
    try:
        with pytest.raises({"exit": SystemExit, "interrupt": KeyboardInterrupt}.get(end, OSError)):
            stopped.once(name, job, every=HOUR, ttl=600, stop=stop)
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)
        signal.signal(signal.SIGALRM, before)
    assert client.once(name, lambda: "again", every=HOUR, resume=True, wait=120) == "again"


@pytest.mark.parametrize("backend", ["asyncio", "trio"])
@pytest.mark.parametrize("end", ["cancel", "close"])
def test_an_error_just_before_the_stop_of_a_task_is_no_failure(
    urls: list[str], client: Client, name: str, end: str, backend: str
) -> None:
    async def main() -> None:
        stopped = AsyncClient(urls, node_timeout=2)

        async def shut_down() -> None:
            await anyio.sleep(0.01)
            if end == "close":
                await stopped.close()
            else:
                tasks.cancel_scope.cancel()

        async def job() -> None:
            tasks.start_soon(shut_down)
            raise OSError("its child process was stopped")

        async with stopped, anyio.create_task_group() as tasks:
            with pytest.raises(OSError):
                await stopped.once(name, job, every=HOUR, ttl=600)

    anyio.run(main, backend=backend)
    assert client.once(name, lambda: "again", every=HOUR, resume=True, wait=120) == "again"


@pytest.mark.parametrize("patch", ["monkey.patch_all()", ""])
def test_an_error_just_before_a_greenlet_is_killed_is_no_failure(client: Client, name: str, place: Any, patch: str) -> None:
    program = f"""
from gevent import monkey; {patch}
import gevent, os
from libredlock import Client
def job():
    gevent.spawn_later(0.01, call.kill)
    raise OSError("its child process was stopped")
call = gevent.spawn(Client(os.environ["NODES"].split(","), node_timeout=2).once, {name!r}, job, every=3600, ttl=600)
call.get()
"""
    subprocess.run([sys.executable, "-c", program], check=True, timeout=300, **place)
    assert client.once(name, lambda: "again", every=HOUR, resume=True, wait=120) == "again"


def test_an_exit_is_a_stop_even_if_the_clean_up_fails(client: Client, name: str) -> None:
    def job() -> None:
        try:
            sys.exit()
        finally:
            raise OSError("the database is closed")

    with pytest.raises(OSError):
        client.once(name, job, every=HOUR)
    try:
        sys.exit()
    except SystemExit:
        # This exit has begun before the job.
        with pytest.raises(ZeroDivisionError):
            client.once(name, lambda: 1 / 0, every=HOUR, resume=True)
    assert state(client, name) == "failed"


def test_a_timeout_in_a_coroutine_is_a_failure(urls: list[str], client: Client, name: str) -> None:
    async def job() -> None:
        async with asyncio.timeout(0.01):
            await asyncio.Event().wait()

    with pytest.raises(TimeoutError):
        asyncio.run(AsyncClient(urls, node_timeout=2).once(name, job, every=HOUR))
    assert state(client, name) == "failed"


def test_signals_reach_a_standby_in_the_main_thread(client: Client, name: str) -> None:
    received: list[int] = []

    def handle(number: int, _: object) -> None:
        received.append(number)
        if len(received) == 3:
            raise KeyboardInterrupt

    def job() -> None:
        with pytest.raises(KeyboardInterrupt):
            signal.setitimer(signal.ITIMER_REAL, 0.1, 0.1)
            client.once(name, never, every=HOUR)

    before = signal.signal(signal.SIGALRM, handle)
    try:
        client.once(name, job, every=HOUR)
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)
        signal.signal(signal.SIGALRM, before)


def test_a_cancelled_task_leaves_its_run_to_a_standby(urls: list[str], name: str) -> None:
    async def main() -> None:
        async with AsyncClient(urls, node_timeout=2) as client:
            begun = asyncio.Event()

            async def job() -> str:
                if not begun.is_set():
                    begun.set()
                    try:
                        await asyncio.Event().wait()
                    finally:
                        raise OSError("the clean-up has failed")
                return "done"

            first = asyncio.create_task(client.once(name, job, every=HOUR, ttl=600))
            await begun.wait()
            standby = asyncio.create_task(client.once(name, job, every=HOUR))
            first.cancel()
            assert await asyncio.wait_for(standby, 120) == "done"
            with pytest.raises(OSError):
                await first

    asyncio.run(main())


def test_a_success_counts_after_a_loss(urls: list[str], name: str) -> None:
    def job(lock: Lock) -> None:
        ask(urls[0], "del", lock.name)
        assert lock.wait_lost(120)

    async def async_job(lock: Any) -> None:
        ask(urls[0], "del", lock.name)
        with pytest.raises(asyncio.CancelledError):
            await asyncio.sleep(120)

    client = Client(urls[0])
    with pytest.raises(LockLostError):
        client.once(name, job, every=HOUR)
    with pytest.raises(LockLostError):
        asyncio.run(AsyncClient(urls[0]).once(f"{name}-task", async_job, every=HOUR))
    assert state(client, name) == state(client, f"{name}-task") == "done"


class Outage:
    """A server that a job kills."""

    def __init__(self, orders: Any, answers: Any) -> None:
        self._orders, self._answers, self.url = orders, answers, answers.readline().strip()
        self.has_begun = threading.Event()

    def order(self, line: str) -> str:
        print(line, file=self._orders, flush=True)
        answer = str(self._answers.readline().strip())
        self.has_begun.set()
        return answer


@pytest.fixture
def outage() -> Iterator[Outage]:
    with own_server() as pipes:
        yield Outage(*pipes)


@pytest.mark.parametrize("end", ["restart", "stop", "close"])
def test_the_end_of_a_run_is_awaited_through_an_outage(outage: Outage, name: str, end: str, caplog: Any) -> None:
    client, stop = Client(outage.url), threading.Event()
    with ThreadPoolExecutor(1) as pool:
        call = pool.submit(client.once, name, lambda: outage.order("kill"), every=HOUR, ttl=600, stop=stop)
        assert outage.has_begun.wait(120)
        with pytest.raises(TimeoutError):
            call.result(6)
        {"restart": lambda: outage.order("start"), "stop": stop.set, "close": client.close}[end]()
        assert call.result(120) == "ok"
    if end == "restart":
        assert state(client, name) == "done"
    else:
        assert "another machine may run the job again" in caplog.text


def test_a_close_ends_the_wait_of_a_task_for_that_end(outage: Outage, name: str) -> None:
    async def job() -> str:
        return outage.order("kill")

    async def main() -> None:
        client = AsyncClient(outage.url)
        call = asyncio.create_task(client.once(name, job, every=HOUR, ttl=600))
        assert await asyncio.to_thread(outage.has_begun.wait, 120)
        assert not (await asyncio.wait([call], timeout=6))[0]
        await client.close()
        assert await asyncio.wait_for(call, 120) == "ok"

    asyncio.run(main())


def test_greenlets_stand_by_for_each_other_and_can_be_stopped(name: str, place: Any) -> None:
    program = f"""
from gevent import monkey; monkey.patch_all()
import gevent, os, threading
from libredlock import Client
client, stop = Client(os.environ["NODES"].split(","), node_timeout=2), threading.Event()
def job():
    standbys.extend(gevent.spawn(client.once, {name!r}, print, every=3600, stop=one) for one in (stop, None))
    gevent.sleep(0.2)
    stop.set()
    return standbys[0].get(), standbys[1].ready()
standbys = []
print(client.once({name!r}, job, every=3600), standbys[1].get())
"""
    run = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, timeout=300, **place)
    assert (run.stdout, run.stderr) == ("(None, False) None\n", "")
