"""Makes the calls of situations.toml with a Python library or its layer."""

import asyncio
import contextlib
import functools
import gc
import inspect
import sys
from importlib import import_module
from typing import Any

LIBRARY, SIDE, URL, KIND = sys.argv[1:]
IS_ASYNC = LIBRARY.endswith("-async")
redis = import_module("redis.asyncio" if IS_ASYNC else "redis")


async def result_of(value: Any) -> Any:
    return await value if inspect.isawaitable(value) else value


class Wrapper:
    def __init__(self, client: Any) -> None:
        self.client = client

    def __getattr__(self, name: str) -> Any:
        return getattr(self.client, name)


class RedisPy:
    def __init__(self, client: Any, name: str, ttl_ms: int = 60_000, retries: int = 0, delay_ms: int = 200) -> None:
        options: dict[str, Any] = {"timeout": ttl_ms / 1000, "blocking": retries > 0, "blocking_timeout": retries * delay_ms / 1000}
        if SIDE == "layer":
            kind = getattr(import_module("libredlock.compat.redis_py"), "AsyncLock" if IS_ASYNC else "Lock")
        else:
            kind = import_module(f"{redis.__name__}.lock").Lock
        self.block = lock = kind(client, name, **options)
        self.lock, self.check, self.extend, self.release = lock.acquire, lock.owned, lock.reacquire, lock.release


@functools.lru_cache(maxsize=1)
def factory_of(client: Any) -> Any:
    details = {"url": client} if KIND == "url" else client
    return import_module("libredlock.compat.redlock" if SIDE == "layer" else "redlock").RedLockFactory([details])


class Redlock:
    def __init__(self, client: Any, name: str, ttl_ms: int = 60_000, retries: int = 0, delay_ms: int = 200) -> None:
        self.block = lock = factory_of(client).create_lock(name, retry_times=retries + 1, retry_delay=delay_ms, ttl=ttl_ms)
        self.lock, self.release = lock.acquire, lock.release
        self.check = self.extend = lambda: "-"


class RedlockNg:
    def __init__(self, _: Any, name: str, ttl_ms: int = 60_000, retries: int = 0, delay_ms: int = 200) -> None:
        module = import_module("libredlock.compat.redlock_ng" if SIDE == "layer" else "redlock")
        # Its own default of 100 ms is too short for a busy machine.
        config = module.RedlockConfig(masters=[URL], socket_timeout=2, socket_connect_timeout=2)
        self.manager = (module.AsyncRedlock if IS_ASYNC else module.Redlock)(config, retries, delay_ms / 1000, delay_ms / 1000)
        self.block, self.name, self.ttl_ms = self.manager.lock(name, ttl_ms), name, ttl_ms

    async def lock(self) -> bool:
        self.held = await result_of(self.manager.acquire(self.name, self.ttl_ms))
        return self.held is not None

    def check(self) -> Any:
        return self.held.valid

    def extend(self) -> Any:
        if IS_ASYNC and SIDE == "original":
            # Only its manager for threads can extend a lock.
            return import_module("redlock").Redlock(self.manager.client.config).extend(self.held, self.ttl_ms)
        return self.manager.extend(self.held, self.ttl_ms)

    def release(self) -> Any:
        return self.manager.release(self.held)


class Application:
    def __init__(self) -> None:
        self.kind: Any = {"redis-py": RedisPy, "redlock": Redlock, "redlock-ng": RedlockNg}[LIBRARY.removesuffix("-async")]
        self.client = URL if KIND == "url" else (redis.RedisCluster if KIND == "cluster" else redis.Redis).from_url(URL)
        self.name = "job"

    async def call(self, name: str, *words: str) -> Any:
        if name == "names":
            (self.name,) = words
        elif name == "wrap":
            self.client = Wrapper(self.client)
        elif name == "defaults":
            self.client = redis.Redis(**redis.connection.parse_url(URL))
        elif name == "jobs":
            # With a large heap, full collections are far apart.
            gc.disable()
            for _ in range(int(words[0])):
                await self.job()
        elif name == "enter":
            async with contextlib.AsyncExitStack() as stack:
                block = self.kind(self.client, self.name).block
                await result_of((stack.enter_async_context if IS_ASYNC else stack.enter_context)(block))
                print("inside", flush=True)
                await asyncio.to_thread(input)
        else:
            if name == "lock":
                self.lock = self.kind(self.client, self.name, *map(int, words))
            return await result_of(getattr(self.lock, name)())
        return None

    async def job(self) -> None:
        client = redis.Redis.from_url(URL)
        lock = self.kind(client, self.name)
        assert await result_of(lock.lock())
        await result_of(lock.release())
        await result_of(client.aclose() if IS_ASYNC else client.close())


def name_of(error: Exception) -> str:
    """Returns the most specific classes by which a program for the original can catch an error."""
    known = [kind for kind in type(error).__mro__ if kind.__module__.startswith("redis.") or kind.__name__ == "RedLockError"]
    names = [kind.__name__ for kind in known if not any(kind in other.__bases__ for other in known)]
    return "+".join(reversed(names)) or type(error).__name__


async def main() -> None:
    application = Application()
    print("ready", flush=True)
    while line := await asyncio.to_thread(sys.stdin.readline):
        name, *words = line.split()
        try:
            result = await application.call(name, *words)
            print({None: "ok", True: "ok", False: "false"}.get(result, result), flush=True)
        except Exception as error:
            print(repr(error), file=sys.stderr)
            print(name_of(error), flush=True)


asyncio.run(main())
