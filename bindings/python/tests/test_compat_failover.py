"""The releases of the compatibility layers in a failover."""

import subprocess
import sys
from pathlib import Path

CHECK = Path(__file__).parents[3] / "tests/conformance/repeated-releases"
PROGRAM = """
import asyncio, contextlib, os
from libredlock.compat import redis_py, redlock, redlock_ng

async def main(url):
    factory, ng, async_ng = redlock.RedLockFactory([{"url": url}]), redlock_ng.Redlock([url]), redlock_ng.AsyncRedlock([url])
    async with contextlib.AsyncExitStack() as stack:
        for kind in "hidden", "seen":
            a = stack.enter_context(factory.create_lock(f"{kind}/a", ttl=600_000))
            b = stack.enter_context(ng.lock(f"{kind}/b", 600_000))
            c = await stack.enter_async_context(async_ng.lock(f"{kind}/c", 600_000))
            d = stack.enter_context(redis_py.Lock(url, f"{kind}/d", timeout=600))
            e = await stack.enter_async_context(redis_py.AsyncLock(url, f"{kind}/e", timeout=600))
            assert ng.extend(b, 700_000) and await async_ng.extend(c, 700_000) and d.extend(1) and await e.extend(1)
        assert a.lock_key and b.value and c.value and d.local.token and e.local.token
        await asyncio.to_thread(input, "locked\\n")
    await asyncio.to_thread(input)

asyncio.run(main(os.environ["REDIS_URL"]))
"""


def test_a_release_is_repeated_on_a_new_master_unless_the_program_has_read_its_token() -> None:
    subprocess.run([sys.executable, str(CHECK), sys.executable, "-uc", PROGRAM], check=True)
