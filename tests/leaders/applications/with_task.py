import asyncio
import os
import signal
import time

from libredlock import AsyncClient

# The recipe goes here.


def run_due_jobs() -> None:
    os.write(1, b"begins %d\n" % os.getpid())
    while os.path.exists("busy"):
        time.sleep(0.05)
    os.write(1, b"ends %d\n" % os.getpid())
    if os.path.exists("outage"):
        raise ConnectionError("no database")


async def main() -> None:
    client, shutdown = AsyncClient(), asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, shutdown.set)
    async with leading(client, "scheduler", schedule):
        await shutdown.wait()
    await client.close(release=True, timeout=15)


asyncio.run(main())
