"""Builds an application around each language's leader in the manual.

The files in applications/ supply what a recipe leaves to its reader: a job, and a main program that shuts down after SIGTERM.
Each job prints `begins PID`, works for as long as the file `busy` exists, and prints `ends PID`. If the file `outage` exists, it
then fails with the message `no database`.
"""

import json
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
TARGET = ROOT / os.environ["CARGO_TARGET_DIR"]
APPLICATIONS = Path(__file__).resolve().parent / "applications"
PLACEHOLDER = re.compile(r"^.*The recipe goes here\..*\n", re.MULTILINE)


@dataclass(frozen=True)
class Recipe:
    """The leader of one language."""

    language: str
    #: The recipe is the first block of code below this heading, as in `leader-election.md#Go`.
    place: str
    application: str
    #: Takes the application's source with the recipe in it, and returns the command that runs it.
    build: Callable[[Path], list[str]]
    #: A stop cancels the job instead of letting it finish.
    cancels_job: bool = False
    #: The events after which the process ends with a failure, and relies on its service manager.
    exits_after: tuple[str, ...] = ()

    @property
    def directory(self) -> Path:
        return TARGET / "leaders" / self.language

    @property
    def command(self) -> list[str]:
        return (self.directory / "command").read_text().splitlines()

    def prepare(self) -> None:
        shutil.rmtree(self.directory, ignore_errors=True)
        self.directory.mkdir(parents=True)
        before, after = PLACEHOLDER.split((APPLICATIONS / self.application).read_text())
        source = self.directory / self.application
        source.write_text(before + code_at(self.place) + after)
        (self.directory / "command").write_text("\n".join(self.build(source)))


def code_at(place: str) -> str:
    page, heading = place.split("#")
    [_, rest] = (ROOT / "docs" / page).read_text().split(f"# {heading}\n")
    found = re.search(r"```\w+\n(.*?)```", rest.split("\n## ")[0], re.DOTALL)
    assert found, f"there is no code at {place}"
    return found[1]


def run(*command: str | Path, within: Path = ROOT) -> str:
    return subprocess.run(command, cwd=within, stdout=subprocess.PIPE, text=True, check=True).stdout


def build_c(source: Path) -> list[str]:
    compiler, standard = ("cc", "-std=gnu23") if source.suffix == ".c" else ("g++", "-std=c++23")
    warnings = ["-Wall", "-Wextra", *run("tools/strictness", compiler).split()]
    library = run("pkg-config", "--cflags", "--libs", "redlock").split()
    run(compiler, standard, *warnings, source, *library, "-pthread", "-o", source.with_suffix(""))
    return [str(source.with_suffix(""))]


def build_go(source: Path) -> list[str]:
    run("go", "build", "-buildvcs=false", "-o", source.with_suffix(""), source, within=ROOT / "bindings/go")
    return [str(source.with_suffix(""))]


def build_node(source: Path) -> list[str]:
    """Installs the package that the suite `node` has left behind, unless that is out of date."""
    inputs = [TARGET / "release/static/libredlock.a", ROOT / "bindings/node/package.json"]
    inputs += [*ROOT.glob("bindings/node/src/**/*"), *ROOT.glob("bindings/node/addon/*")]
    changed = max(file.stat().st_mtime for file in inputs)
    if not any(package.stat().st_mtime >= changed for package in TARGET.glob("dist/libredlock-*.tgz")):
        run("make", "-s", "npm")
    [package] = TARGET.glob("dist/libredlock-*.tgz")
    # Otherwise the application would belong to the repository's own package, which has the same name.
    (source.parent / "package.json").write_text("{}")
    installed = source.parent / "node_modules/libredlock"
    installed.mkdir(parents=True)
    run("tar", "-xf", package, "--strip-components=1", within=installed)
    source.write_text(source.read_text() + code_at("shutdown.md#A worker in Node.js"))
    return ["node", str(source)]


def build_rust(source: Path) -> list[str]:
    """Links the libraries that the suite `crate` has built. A Cargo project of its own would compile them again."""
    crate = "--locked --manifest-path bindings/rust/Cargo.toml --no-default-features --features ring,redis-rs,tokio,tracing"
    output = run("cargo", "test", "--quiet", *crate.split(), "--test=all", "--no-run", "--message-format=json-render-diagnostics")
    artifacts = [one for one in map(json.loads, output.splitlines()) if "filenames" in one]
    built = {one["target"]["name"]: one["filenames"][0] for one in artifacts}
    folders = {f"-Ldependency={Path(one['filenames'][0]).parent}" for one in artifacts}
    libraries = [f"--extern={name}={built[name]}" for name in ("libc", "libredlock", "tokio")]
    options = ["--edition=2024", *run("tools/strictness", "rustc").split(), *folders]
    run("rustc", *options, *libraries, source, "-o", source.with_suffix(""))
    return [str(source.with_suffix(""))]


def build_unit(source: Path) -> list[str]:
    """Returns the command of a systemd unit, with the CLI that the suite `rust` has built."""
    unit, cli = source.read_text(), os.environ.get("REDLOCK_COMMAND")
    assert "\nRestart=always\n" in unit and "\nKillMode=mixed\n" in unit, "the tests restart and signal the CLI in this way"
    if not cli:
        run("cargo", "test", "--quiet", "--workspace", "--no-run", "--test=command")
    paths = {"/usr/local/bin/redlock": cli or TARGET / "debug/redlock", "/usr/local/bin/scheduler": APPLICATIONS / "daemon"}
    [command] = re.findall(r"^ExecStart=(.*)", unit, re.MULTILINE)
    return [str(paths.get(word, word)) for word in command.split()]


def interpreted_by(interpreter: str) -> Callable[[Path], list[str]]:
    return lambda source: [interpreter, str(source)]


ALL = (
    Recipe("c", "leader-election.md#C", "leader.c", build_c),
    Recipe("cpp", "leader-election.md#C++11 and later", "leader.cpp", build_c),
    Recipe("go", "leader-election.md#Go", "leader.go", build_go),
    Recipe("node", "leader-election.md#Node.js", "leader.mjs", build_node, exits_after=("refused login",)),
    Recipe("python", "leader-election.md#Leader election", "with_thread.py", interpreted_by(sys.executable)),
    Recipe("asyncio", "leader-election.md#Python", "with_task.py", interpreted_by(sys.executable)),
    Recipe("ruby", "leader-election.md#Ruby", "leader.rb", interpreted_by("ruby")),
    Recipe("rust", "leader-election.md#Rust", "leader.rs", build_rust, cancels_job=True),
    Recipe(
        "cli",
        "recipes.md#A daemon with a standby",
        "leader.service",
        build_unit,
        exits_after=("refused login", "failed job", "lost term"),
    ),
)


def selected() -> list[Recipe]:
    """Returns the recipes that LANGUAGES names, or all."""
    recipes = {recipe.language: recipe for recipe in ALL}
    languages = os.environ.get("LANGUAGES", "").split() or list(recipes)
    if not set(languages) <= set(recipes):
        sys.exit(f"LANGUAGES takes some of these: {' '.join(recipes)}")
    return [recipes[language] for language in languages]


if __name__ == "__main__":
    for recipe in selected():
        recipe.prepare()
