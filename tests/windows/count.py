"""Takes turns with a process on another system: count.py FILE LETTER. Each turn reads the file, pauses, and writes it back with
one more letter, so two holders at once would lose a letter. The process ends when the letters have alternated often enough."""

import itertools
import sys
import time
from pathlib import Path

from libredlock import Client

CHANGES = 40

file, letter = Path(sys.argv[1]), sys.argv[2]
deadline, turns, changes = time.monotonic() + 300, 0, 0
with Client(node_timeout=4, connect_timeout=10) as client:
    while changes < CHANGES:
        assert time.monotonic() < deadline, "the other process does not get the lock"
        with client.lock("windows/count"):
            letters = file.read_text()
            time.sleep(0.01)
            file.write_text(letters + letter)
        turns += 1
        changes = len(list(itertools.groupby(letters)))
    with client.lock("windows/count"):
        assert file.read_text().count(letter) == turns, "a turn was overwritten"
print(f"{letter}: {turns} turns")
