"""The Python contestants of benches/languages, which describes the protocol: benchmark.py CONTESTANT

Every contestant makes a new lock object for each lock, as a program does that writes ``with client.lock(name)``.
"""

import asyncio
import os
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from importlib.metadata import version
from typing import Any

TTL = 10
#: In seconds, or 0 if a peer keeps its default.
RETRY_DELAY = int(os.environ.get("BENCH_RETRY_MS") or 0) / 1000

#: Returns the context manager that holds the lock with a name.
Locker = Callable[[str], Any]


def contestant(name: str, is_async: bool) -> tuple[str, Locker]:
    """Returns the description of a contestant, and its locks. Each peer is installed only where it is used."""
    urls = os.environ["REDLOCK_NODES"].split(",")
    if name == "lock":
        from libredlock import AsyncClient, Client

        return "libredlock", (AsyncClient() if is_async else Client()).lock
    if name == "lock-with-tag":
        from libredlock import Client

        return "libredlock", Client(key_prefix="{locks}:").lock
    if name == "redis-py-on-cluster":
        from redis import RedisCluster

        [url] = urls
        return f"redis-py {version('redis')} with hiredis", partial(RedisCluster.from_url(url).lock, timeout=TTL)
    if name == "compat":
        from redis import Redis

        from libredlock.compat.redis_py import Lock

        if len(urls) > 1:
            return "libredlock", partial(Lock, urls, timeout=TTL)
        return "libredlock", partial(Redis.from_url(urls[0]).lock, timeout=TTL, lock_class=Lock)
    if name == "redis-py":
        import redis.asyncio

        [url] = urls
        client = (redis.asyncio if is_async else redis).from_url(url)
        retries = {"sleep": RETRY_DELAY} if RETRY_DELAY else {}
        return f"redis-py {version('redis')} with hiredis", partial(client.lock, timeout=TTL, **retries)
    if name == "python-redis-lock":
        import redis
        import redis_lock

        [url] = urls
        # A waiter blocks in BLPOP for up to a TTL, which the default timeout of redis-py would cut short.
        client = redis.from_url(url, socket_timeout=2 * TTL)
        return f"python-redis-lock {version('python-redis-lock')} with hiredis", partial(redis_lock.Lock, client, expire=TTL)
    if name == "redlock-ng":
        from redlock import AsyncRedlock, Redlock, RedlockConfig

        config = RedlockConfig(masters=urls, socket_timeout=2, socket_connect_timeout=2)
        retries = {"retry_delay_min": RETRY_DELAY / 2, "retry_delay_max": 1.5 * RETRY_DELAY} if RETRY_DELAY else {}
        # Without `blocking`, it would enter the block even if it has not got the lock.
        locker = partial((AsyncRedlock if is_async else Redlock)(config, **retries).lock, ttl=TTL * 1000, blocking=True)
        return f"redlock-ng {version('redlock-ng')} with hiredis", locker
    sys.exit(f"no contestant is named {name!r}")


def requests() -> Iterator[tuple[str, str, float, float]]:
    for line in sys.stdin:
        kind, name, number, seconds = line.split()
        yield kind, name, float(number), float(seconds)


def free_threads(locker: Locker, prefix: str, callers: float, seconds: float) -> list[float]:
    """The first caller is the main thread, and the round begins when all threads run."""
    names = [f"{prefix}/{caller}" for caller in range(int(callers))]
    begun: list[float] = []
    barrier = threading.Barrier(len(names), lambda: begun.append(time.perf_counter()))

    def repeat(name: str) -> int:
        barrier.wait()
        locks, end = 0, begun[0] + seconds
        while not locks or time.perf_counter() < end:
            with locker(name):
                # Not sleep(0), which sets a timer in some versions.
                os.sched_yield()
            locks += 1
        return locks

    with ThreadPoolExecutor(len(names)) as pool:
        others = pool.map(repeat, names[1:])
        return [repeat(names[0]) + sum(others), time.perf_counter() - begun[0]]


def contended_thread(locker: Locker, name: str, pause: float, seconds: float) -> list[float]:
    begun = time.perf_counter()
    times: list[float] = []
    while not times or time.perf_counter() < begun + seconds:
        times.append(time.perf_counter() - begun)
        with locker(name):
            times.append(time.perf_counter() - begun)
            time.sleep(pause)
        time.sleep(pause)
    return times


async def free_tasks(locker: Locker, prefix: str, callers: float, seconds: float) -> list[float]:
    begun = time.perf_counter()

    async def repeat(name: str) -> int:
        locks, end = 0, begun + seconds
        while not locks or time.perf_counter() < end:
            async with locker(name):
                await asyncio.sleep(0)
            locks += 1
        return locks

    locks = await asyncio.gather(*(repeat(f"{prefix}/{caller}") for caller in range(int(callers))))
    return [sum(locks), time.perf_counter() - begun]


async def contended_task(locker: Locker, name: str, pause: float, seconds: float) -> list[float]:
    begun = time.perf_counter()
    times: list[float] = []
    while not times or time.perf_counter() < begun + seconds:
        times.append(time.perf_counter() - begun)
        async with locker(name):
            times.append(time.perf_counter() - begun)
            await asyncio.sleep(pause)
        await asyncio.sleep(pause)
    return times


def serve_threads(which: str) -> None:
    description, locker = contestant(which, is_async=False)
    print(description, flush=True)
    for kind, name, number, seconds in requests():
        print(*{"free": free_threads, "contended": contended_thread}[kind](locker, name, number, seconds), flush=True)


async def serve_tasks(which: str) -> None:
    description, locker = contestant(which, is_async=True)
    print(description, flush=True)
    for kind, name, number, seconds in requests():
        print(*await {"free": free_tasks, "contended": contended_task}[kind](locker, name, number, seconds), flush=True)


if __name__ == "__main__":
    if sys.argv[1].startswith("async-"):
        asyncio.run(serve_tasks(sys.argv[1].removeprefix("async-")))
    else:
        serve_threads(sys.argv[1])
