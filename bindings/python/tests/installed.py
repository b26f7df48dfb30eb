"""Runs with only the installed wheel: acquires a lock of each kind on five servers, one of which is dead."""

import asyncio
import os
from importlib import metadata

import libredlock
from libredlock import AsyncClient, Client
from libredlock.compat.redlock import RedLock
from libredlock.compat.redlock_ng import Redlock

assert metadata.version("libredlock") == libredlock.__version__ == libredlock.version()
assert "redlock-ng, by" in metadata.distribution("libredlock").read_text("licenses/NOTICE")
urls = os.environ["REDLOCK_NODES"].split(",")
# The nodes may have to wait for a processor.
urls = [f"{url}?socket_timeout=4&socket_connect_timeout=4" for url in urls]
with Client(urls) as client:
    with client.lock("installed", ttl=10, wait=5, fence=True) as lock:
        assert lock.locked() and lock.fence
        assert not client.lock("installed", ttl=10).acquire(blocking=False)


async def work():
    async with AsyncClient(urls) as client:
        async with client.lock("installed", ttl=10, wait=5) as lock:
            assert lock.locked()


asyncio.run(work())
with RedLock("installed", [{"url": url} for url in urls]):
    assert not RedLock("installed", [{"url": url} for url in urls], retry_times=1).acquire()
with Redlock(urls) as manager, manager.lock("installed", ttl=10_000) as held:
    assert held.valid
