"""The last release: its files, the programs that are built from them, and the failures that are expected of it."""

import json
import os
import shutil
import subprocess
import tomllib
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[1]
TARGET = Path(os.environ.get("CARGO_TARGET_DIR") or ROOT / "target").resolve()
TODAYS_CLI = TARGET / "release/redlock"
TODAYS_LIBRARY = TARGET / "release/libredlock.so"


@dataclass(frozen=True)
class Result:
    """One check. `failure` is its output if it has failed."""

    name: str
    failure: str | None


@dataclass(frozen=True)
class Break:
    """A failure that an upgrade step covers. last-release.toml explains the fields."""

    part: str
    check: str
    says: str
    step: str
    edits: list[dict[str, str]] = field(default_factory=list)

    def covers(self, result: Result) -> bool:
        return result.name == self.check and result.failure is not None and self.says in result.failure


class Release:
    def __init__(self) -> None:
        settings = tomllib.loads((HERE / "last-release.toml").read_text())
        self.commit: str = settings["commit"]
        self.breaks = [Break(**entry) for entry in settings.get("break", [])]
        # Cargo goes by the times of the files, which cannot tell one release from another.
        self.work: Path = TARGET / "upgrade" / self.commit

    def is_in_repository(self) -> bool:
        return subprocess.call(["git", "-C", ROOT, "cat-file", "-e", self.commit], stderr=subprocess.DEVNULL) == 0

    @cached_property
    def tree(self) -> Path:
        """The files of the release, unchanged."""
        tree = self.work / "release"
        shutil.rmtree(tree, ignore_errors=True)
        tree.mkdir(parents=True)
        subprocess.run(["tar", "-x", "-C", tree], input=subprocess.check_output(["git", "-C", ROOT, "archive", self.commit]), check=True)
        return tree

    @cached_property
    def programs(self) -> dict[str, Path]:
        """Builds the release's CLI, `redlock`, and its test programs `command` and `project`.

        Those tests find the CLI by a fixed path. So the release's CLI is moved aside, and today's takes its place.
        """
        command = ["cargo", "test", "--locked", "--workspace", "--no-run", "--test=command", "--test=project", "--message-format=json"]
        lines = subprocess.check_output([*command, f"--target-dir={self.work}/cargo"], cwd=self.tree, text=True).splitlines()
        built = {message["target"]["name"]: Path(message["executable"]) for message in map(json.loads, lines) if message.get("executable")}

        place = built["redlock"]
        built["redlock"] = Path(shutil.copy(place, self.work))
        place.unlink()
        shutil.copy(TODAYS_CLI, place)
        return built
