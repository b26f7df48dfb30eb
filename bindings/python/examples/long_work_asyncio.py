"""Long work with asyncio: if the lock is lost, the body is cancelled and LockLostError is raised instead."""

import asyncio

from libredlock import AsyncClient, LockLostError


async def main() -> None:
    async with AsyncClient() as client:
        async with client.lock("examples/export-2", ttl=30, wait=5) as lock:
            print("held for", round(lock.remaining), "s")
        try:
            async with client.lock("examples/export-2", ttl=30) as lock:
                await client.unlock("examples/export-2", lock.token)
                await asyncio.sleep(60)
                print("never printed")
        except LockLostError as error:
            print("stopped:", error)


asyncio.run(main())
