"""What a lock costs on the wire."""

import asyncio
import time
from typing import Any

import pytest

from libredlock import AsyncClient, Client


@pytest.mark.parametrize("options", [{}, {"ttl": 30}], ids=["extended", "fixed"])
@pytest.mark.parametrize("kind", [Client, AsyncClient])
def test_a_short_block_costs_one_request_to_lock_and_one_to_release(urls: list[str], name: str, kind: Any, options: Any) -> None:
    client = kind(urls[0], default_ttl=60)

    def requests() -> int:
        return int(client.node_stats()[0].requests)

    async def has_a_cheap_block() -> bool:
        # At most every 5 ms, a release also asks whether others wait. A busy machine may take that long for many blocks.
        for _ in range(2000):
            before = requests()
            if kind is AsyncClient:
                async with client.lock(name, **options):
                    await asyncio.sleep(0)
            else:
                with client.lock(name, **options):
                    time.sleep(0)
            if requests() == before + 2:
                return True
        return False

    assert asyncio.run(has_a_cheap_block())
