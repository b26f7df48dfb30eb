"""Runs the tables of endings and of dead connections with one adapter. ../README.md describes them."""

import argparse
import asyncio
import contextlib
import re
import subprocess
import sys
from pathlib import Path

import steps
from adapter import Failure
from network import Server
from table import DeadConnection, Ending, cells

SERVERS = Path(__file__).parents[3] / "tools" / "servers"
#: How many cells run at a time, and how many of them may be starting. A cell that has started mostly sleeps.
RUNNING, STARTING = 32, 3


async def count_failures(chosen: list[Ending | DeadConnection], command: list[str], ports: list[int]) -> int:
    servers = [await Server.connect(port) for port in ports]
    running, starting = asyncio.Semaphore(RUNNING), asyncio.Semaphore(STARTING)

    async def fails(cell: Ending | DeadConnection) -> bool:
        async with running, contextlib.AsyncExitStack() as stack:
            stage = steps.Stage(str(cell), command, servers, stack)
            try:
                async with starting:
                    await steps.begin(stage, cell)
                await steps.play(stage, cell)
            except (Failure, ProcessLookupError) as failure:
                reason = failure if isinstance(failure, Failure) else "the adapter has ended"
                print(f"FAILED: {cell}: {reason}", *stage.transcript, sep="\n    ", flush=True)
                return True
            return False

    return sum(await asyncio.gather(*map(fails, chosen)))


def main() -> int:
    parser = argparse.ArgumentParser(prog="tests/conformance/crossings/run", description=__doc__)
    parser.add_argument("--only", default="", metavar="PATTERN", help="a regular expression that selects cells by name")
    parser.add_argument("way", help="the language and its way of waiting, such as python-asyncio")
    parser.add_argument("command", nargs=argparse.REMAINDER, help="the adapter")
    arguments = parser.parse_args()
    chosen = [cell for cell in cells(arguments.way) if re.search(arguments.only, str(cell))]
    if not arguments.command:
        parser.error("the adapter is missing")
    if not chosen:
        # A script passes one pattern to all of its ways of waiting.
        print(f"{arguments.way}: no cell has such a name")
        return 0

    with subprocess.Popen([str(SERVERS), "serve", "3"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as servers:
        assert servers.stdout
        lines = [servers.stdout.readline() for _ in range(3)]
        if not all(lines):
            sys.exit("the servers have not started")
        ports = [int(line.split()[0]) for line in lines]
        failures = asyncio.run(count_failures(chosen, arguments.command, ports))
    print(f"{arguments.way}: {len(chosen) - failures} of {len(chosen)} cells have passed")
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
