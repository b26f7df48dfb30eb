"""Runs the fencing recipe of docs/lost-locks.md in two processes, one of which is paused for longer than its lease."""

import contextlib
import re
import signal
import sqlite3
import sys

import pytest

from conftest import ROOT, Site

[RECIPE] = re.findall(r"```python\n(.*?)```", (ROOT / "docs" / "lost-locks.md").read_text(), re.DOTALL)
DEPOSITS = {"old": 1, "new": 10}
#: Makes a deposit. Each step waits for a file with its name, and prints whether the database has accepted it.
HOLDER = """
import os, sys, time

name, amount = sys.argv[1], int(sys.argv[2])

def await_turn(step):
    while not os.path.exists(f"{name}-{step}"):
        time.sleep(0.05)

with Client().lock("account/42", fence=True) as lock:
    fence, balance = lock.fence, 0
    os.write(1, b"locked\\n")
    await_turn("reads")
    try:
        balance = read(fence)
        os.write(1, b"accepted\\n")
    except RuntimeError:
        os.write(1, b"refused\\n")
    await_turn("writes")
    os.write(1, b"accepted\\n" if write(balance + amount, fence) else b"refused\\n")
    await_turn("ends")
"""


@pytest.mark.parametrize(
    ("order", "refused"),
    [
        ("old-reads pause old-writes new-reads new-writes", []),
        ("old-reads pause new-reads old-writes new-writes", ["old-writes"]),
        ("old-reads pause new-reads new-writes old-writes", ["old-writes"]),
        ("pause new-reads old-reads old-writes new-writes", ["old-reads", "old-writes"]),
    ],
)
def test_every_accepted_deposit_is_in_the_balance(site: Site, order: str, refused: list[str]) -> None:
    functions, _ = RECIPE.split("with Client()")
    site.write("holder.py", functions.replace(":memory:", "bank.db") + HOLDER)
    site.variables["REDLOCK_TTL"] = "3s"
    old = site.start(sys.executable, "holder.py", "old", str(DEPOSITS["old"]))

    def line(number: int) -> str:
        site.wait_for(lambda: len(site.lines()) > number)
        return site.lines()[number]

    assert line(0) == "locked"
    for number, step in enumerate(order.split(), 1):
        if step == "pause":
            old.send_signal(signal.SIGSTOP)
            site.start(sys.executable, "holder.py", "new", str(DEPOSITS["new"]))
            assert line(number) == "locked"
            old.send_signal(signal.SIGCONT)
        else:
            site.write(step, "")
            assert line(number) == ("refused" if step in refused else "accepted"), step

    with contextlib.closing(sqlite3.connect(site.directory / "bank.db")) as database:
        [(balance,)] = database.execute("SELECT balance FROM account")
    assert balance == sum(amount for name, amount in DEPOSITS.items() if f"{name}-writes" not in refused)
