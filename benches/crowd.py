"""Measures how well a crowd of callers fills a semaphore, for benches/languages --crowd."""

import contextlib
import statistics
import sys
from functools import partial
from typing import NamedTuple

from contest import Contest, Entry, Results, Servers, behind_proxy, commands_processed
from tables import NOT_MEASURED, count, print_table


class Crowd(NamedTuple):
    """The callers of a semaphore, and the seconds that each job takes."""

    callers: int
    permits: int
    job: float


CROWD = Crowd(callers=400, permits=50, job=0.1)
# How long a call may wait, and for how long callers ask again, in seconds.
WAIT = 5
AGAIN = 6
# What the proxy adds to a round trip. With 0, there is no proxy.
DISTANCES_MS = (0, 2, 10)
# The last is a client for each caller, as in a fleet of single-threaded processes.
CLIENTS = (1, 4, CROWD.callers)


class CrowdRound(NamedTuple):
    """What the crowd has achieved in a round."""

    jobs_per_second: float
    failed_calls: float
    longest_wait_ms: float
    commands_per_job: float


def play(contest: Contest, servers: Servers, crowd: Crowd, clients: int, seconds: float, entry: Entry) -> CrowdRound:
    """With 0 seconds, each caller asks once. Each round has a new process, so that no client remembers an earlier one."""
    with contextlib.ExitStack() as stack:
        contestant = contest.start(stack, entry, servers)
        name = f"bench/{contestant.process.pid}"
        # This opens the connections, loads the scripts and lets the just-in-time compiler work.
        contestant.ask("crowd", f"{name}/warm-up", crowd.callers, 0, clients, crowd.permits, 0, WAIT)
        contestant.answer(WAIT)

        before = commands_processed(servers)
        contestant.ask("crowd", name, crowd.callers, seconds, clients, crowd.permits, crowd.job, WAIT)
        jobs, elapsed, failed, longest = map(float, contestant.answer(seconds + WAIT).split())
        commands = commands_processed(servers) - before
    return CrowdRound(jobs / elapsed, failed, 1e3 * longest, commands / max(jobs, 1))


def medians(entries: list[Entry], results: Results[CrowdRound]) -> list[str]:
    """Returns a cell for each figure, with the median of each entry's rounds."""

    def median(entry: Entry, figure: str) -> str:
        return f"{statistics.median(getattr(one, figure) for one in results[entry]):.0f}" if entry in results else NOT_MEASURED

    return [" / ".join(median(entry, figure) for entry in entries) for figure in CrowdRound._fields]


def compare_crowds(contest: Contest, server: Servers, rounds: int) -> None:
    """Prints a table for a single burst, and one for callers that ask again at once."""
    header = ["distance, ms", "clients", "jobs per second", "failed calls", "longest wait, ms", "commands per job"]
    for title, seconds in ("A burst", 0), (f"Callers that ask again for {AGAIN} s", AGAIN):
        lines = []
        for distance_ms in DISTANCES_MS:
            with behind_proxy(server, 500 * distance_ms) if distance_ms else contextlib.nullcontext(server) as servers:
                for clients in CLIENTS:
                    print(f"{title}: {distance_ms} ms, {count(clients, 'client')}", file=sys.stderr)
                    results = contest.take_turns(
                        contest.entries, partial(play, contest, servers, CROWD, clients, seconds), rounds
                    )
                    lines.append([str(distance_ms), str(clients), *medians(contest.entries, results)])
        print_table(f"{title}: {' / '.join(map(contest.name_of, contest.entries))}", header, lines)
