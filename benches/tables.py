"""Prints the results of benches/languages as tables in Markdown."""

import statistics
from collections import Counter
from collections.abc import Callable, Iterator

from contest import MOST_OVERRUNS, OVERTIME, ContendedRound, Contention, Contest, Entry, Results, Round

# For each language, the results in each column.
Free = dict[Contest, dict[str, Results[Round]]]

NOT_MEASURED = "–"


def count(number: int, noun: str) -> str:
    return f"{number} {noun}{'' if number == 1 else 's'}"


def ratio(ours: list[float], peer: list[float]) -> str:
    return f"{statistics.median(a / b for a, b in zip(ours, peer)):.2f}"


def comparison(ours: list[float], peer: list[float]) -> str:
    """Returns the median and the quartiles of the ratios of all rounds, and the medians of both contestants."""
    ratios = [a / b for a, b in zip(ours, peer)]
    low, median, high = statistics.quantiles(ratios, method="inclusive") if len(ratios) > 1 else ratios * 3
    return f"**{median:.2f}** [{low:.2f}–{high:.2f}], {statistics.median(ours):.1f} / {statistics.median(peer):.1f}"


def print_table(title: str, header: list[str], lines: list[list[str]]) -> None:
    print(f"\n### {title}\n")
    for line in header, ["---"] * len(header), *lines:
        print("|", " | ".join(line), "|", flush=True)


def pairs(contest: Contest, columns: dict[str, Results[Round]]) -> Iterator[tuple[Entry, Entry]]:
    """Yields each entry of libredlock with each peer that has a result."""
    entries = [entry for entry in contest.entries if any(entry in results for results in columns.values())]
    return ((ours, peer) for ours in entries if ours.is_ours for peer in entries if not peer.is_ours)


def print_free(title: str, table: Free, compare: Callable[[list[float], list[float]], str], figure: str = "elapsed") -> None:
    """The time per lock is that of libredlock in the first column."""

    def times(rounds: list[Round]) -> list[float]:
        return [getattr(one, figure) for one in rounds]

    lines = []
    for contest, columns in table.items():
        cells = list(columns.values())
        for ours, peer in pairs(contest, columns):
            ratios = [compare(times(cell[ours]), times(cell[peer])) if peer in cell else NOT_MEASURED for cell in cells]
            per_lock = f"{statistics.median(times(cells[0][ours])):.0f}"
            lines.append([f"{contest.title}{ours.variant}", per_lock, contest.name_of(peer), *ratios])
    print_table(title, ["package", "µs per lock", "peer", *next(iter(table.values()))], lines)


def waiting(entry: Entry) -> str:
    if entry.is_ours:
        return "queues"
    if entry.retry_ms:
        return f"polls, {entry.retry_ms} ms"
    return f"polls, {entry.polls}" if entry.polls else "is notified"


def print_contended(title: str, table: dict[Contest, Results[ContendedRound]], has_shares: bool) -> None:
    """The peers of a language follow libredlock in the order of their 99th percentiles. benches/chart reads this table."""
    lines = []
    for contest, results in table.items():
        figures = {entry: Contention.of(rounds) for entry, rounds in results.items()}
        for entry, found in sorted(figures.items(), key=lambda item: 0 if item[0].is_ours else item[1].p99_ms):
            name = f"**{contest.name_of(entry)}**" if entry.is_ours else contest.name_of(entry)
            whole = [f"{number:.0f}" for number in (found.p99_ms, found.longest_ms, found.per_second)]
            line = [contest.title, name, waiting(entry), f"{found.median_ms:.1f}", *whole, f"{found.commands_per_lock:.1f}"]
            shares = [locks for one in results[entry] for locks in one.locks_per_process]
            lines.append([*line, f"{min(shares)}–{max(shares)}"] if has_shares else line)
    header = ["language", "library", "a waiter", "median, ms", "p99, ms", "longest, ms", "locks per second", "commands per lock"]
    print_table(title, [*header, "locks per process and round"] if has_shares else header, lines)


def print_replicated(title: str, contest: Contest, table: dict[int, Results[float]]) -> None:
    """The contest has one peer, which is its first entry."""
    peer, *ours = contest.entries
    lines = []
    for callers, results in table.items():
        if peer in results:
            cells = [cell for one in ours for cell in (f"{statistics.median(results[one]):.2f}", ratio(results[one], results[peer]))]
            lines.append([str(callers), f"{statistics.median(results[peer]):.2f}", *cells])
    header = [cell for one in ours for cell in (f"{contest.name_of(one)}, ms", "ratio")]
    print_table(title, ["callers", "`SET` and `WAIT` by hand, ms", *header], lines)


def print_cluster(title: str, table: dict[Contest, dict[int, Results[Round]]], commands: dict[Contest, list[int]]) -> None:
    """The first entry of each contest is compared with the others. `commands` has what each master ran for it."""
    lines = []
    for contest, cells in table.items():
        ours, *others = contest.entries
        times = [{entry: [one.elapsed for one in rounds] for entry, rounds in cell.items()} for cell in cells.values()]
        for other in others:
            ratios = [ratio(cell[ours], cell[other]) if other in cell else NOT_MEASURED for cell in times]
            lines.append([contest.title, f"{statistics.median(times[0][ours]):.0f}", contest.name_of(other), *ratios])
    columns = [count(callers, "caller") for callers in next(iter(table.values()))]
    print_table(title, ["package", "µs per lock", "compared with", *columns], lines)
    for contest, counts in commands.items():
        shares = ", ".join(f"{100 * one / sum(counts):.0f} %" for one in counts)
        print(f"\nWith {contest.title}, the masters ran these shares of the commands: {shares}.")


def print_overruns(contests: list[Contest]) -> None:
    overruns = Counter(contest.name_of(entry) for contest in contests for entry in contest.overruns)
    if not overruns:
        print("\nNo round reached the time limit.")
        return
    which = ", ".join(f"{count(rounds, 'round')} of {name}" for name, rounds in overruns.items())
    print(f"\nThese overran by {OVERTIME} s and do not count: {which}. After {MOST_OVERRUNS} in one measurement, a peer is left out of it.")
