"""What a program is told when its process has run out of file descriptors."""

import subprocess
import sys

PROGRAM = """
import asyncio, resource
from libredlock import AsyncClient, RedlockError

async def lock():
    async with AsyncClient("memory://per-process") as client, client.lock("job", wait=0):
        pass

async def main():
    await lock()  # Imports need descriptors too.
    for limit in range(3, 100):
        resource.setrlimit(resource.RLIMIT_NOFILE, (limit, 100))
        try:
            return await lock()
        except RedlockError as error:
            print(repr(error))

asyncio.run(main())
"""


def test_a_lack_of_descriptors_is_named() -> None:
    run = subprocess.run([sys.executable, "-c", PROGRAM], capture_output=True, text=True, timeout=300)
    errors = run.stdout.splitlines()
    assert "InternalError('internal error: the process has no file descriptor to spare')" in errors, run.stderr
    assert all("descriptor" in error or "many open files" in error for error in errors), errors
