"""Times readers, refusals and a large semaphore, for benches/languages --features."""

import contextlib
import statistics
import sys
from collections.abc import Callable
from functools import partial

import crowd
from contest import Contest, Entry, Results, Servers, behind_proxy
from tables import NOT_MEASURED, count, print_table

# What the proxy adds to a round trip.
DISTANCE_MS = 10
READERS = 10
REFUSALS = 50
SEMAPHORE = crowd.Crowd(callers=160, permits=128, job=1)
# For how long its callers ask again, in seconds, and over how many clients they are spread.
AGAIN = 3
CLIENTS = (1, 80)


def time_ms(contest: Contest, servers: Servers, request: str, number: int, entry: Entry) -> float:
    """Asks twice, because the first answer includes connecting and loading the scripts."""
    with contextlib.ExitStack() as stack:
        contestant = contest.start(stack, entry, servers)
        for _ in range(2):
            contestant.ask(request, f"bench/{contestant.process.pid}", number)
            seconds = float(contestant.answer(0))
    return 1e3 * seconds


def medians[Result](contest: Contest, results: Results[Result], figure: Callable[[Result], float], digits: int) -> list[str]:
    """Returns a cell for each entry."""
    return [
        f"{statistics.median(map(figure, results[entry])):.{digits}f}" if entry in results else NOT_MEASURED
        for entry in contest.entries
    ]


def compare_features(contest: Contest, server: Servers, rounds: int) -> None:
    """Prints one table. The peer has no read lock."""
    ours = [entry for entry in contest.entries if entry.is_ours]
    timed = [
        (f"{READERS} readers enter after a writer, ms", ours, "readers", READERS),
        ("a refused single attempt, ms", contest.entries, "refusals", REFUSALS),
    ]
    lines = []
    with behind_proxy(server, 500 * DISTANCE_MS) as servers:
        for title, entries, request, number in timed:
            print(title, file=sys.stderr)
            times = contest.take_turns(entries, partial(time_ms, contest, servers, request, number), rounds)
            lines.append([title, *medians(contest, times, float, 1)])

        for clients in CLIENTS:
            title = f"{SEMAPHORE.permits} permits, {count(clients, 'client')}"
            print(title, file=sys.stderr)
            results = contest.take_turns(
                contest.entries, partial(crowd.play, contest, servers, SEMAPHORE, clients, AGAIN), rounds
            )
            lines += [
                [f"{title}: jobs per second", *medians(contest, results, lambda one: one.jobs_per_second, 0)],
                [f"{title}: longest wait, ms", *medians(contest, results, lambda one: one.longest_wait_ms, 0)],
                [f"{title}: commands per job", *medians(contest, results, lambda one: one.commands_per_job, 0)],
            ]
    title = f"Readers, refusals and a large semaphore, {DISTANCE_MS} ms away"
    print_table(title, ["figure", *map(contest.name_of, contest.entries)], lines)
