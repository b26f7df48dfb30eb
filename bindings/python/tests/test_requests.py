"""What a lock costs on the wire."""

from __future__ import annotations

import asyncio
import time
from typing import Any

import pytest
import redis

from libredlock import AsyncClient, Client


@pytest.mark.parametrize("options", [{}, {"ttl": 30}], ids=["extended", "fixed"])
@pytest.mark.parametrize("kind", [Client, AsyncClient])
def test_a_short_block_costs_one_request_to_lock_and_one_to_release(urls: list[str], name: str, kind: Any, options: Any) -> None:
    # The first lock also loads a script.
    client, names = kind(urls[0], default_ttl=60), [f"{name}-first", f"{name}-second"]

    async def work() -> None:
        for one in names:
            async with client.lock(one, **options):
                await asyncio.sleep(0.01)
        await client.close()

    with redis.Redis.from_url(urls[0]) as server, server.monitor() as monitor:
        if kind is AsyncClient:
            asyncio.run(work())
        else:
            for one in names:
                with client.lock(one, **options):
                    time.sleep(0.01)
            client.close()
        server.echo(f"{name}-end")
        requests = []
        while (seen := monitor.next_command())["command"] != f"ECHO {name}-end":
            if seen["client_type"] != "lua" and names[1] in seen["command"]:
                requests.append(seen["command"])
    assert len(requests) == 2, requests
