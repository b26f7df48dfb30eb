"""Runs the examples of the last release, and the samples in its manual, against today's library, packages and CLI.

The release's own tests know how to run each sample and what it prints, so most parts only select some of them.
"""

import json
import os
import re
import shutil
import subprocess
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from xml.etree import ElementTree

from release import ROOT, TARGET, TODAYS_LIBRARY, Release, Result

# The files that replace today's in the tree for the packages: the samples, and the tests that run them.
FROM_THE_RELEASE = (
    "README.md",
    "docs",
    "examples/cpp",
    "tests/cpp/page.hpp",
    "tests/go/page",
    "bindings/*/README.md",
    "bindings/*/examples",
    "bindings/go/**/example_test.go",
    "bindings/node/tests/package.test.mjs",
    "bindings/python/tests/test_examples.py",
    "bindings/python/tests/test_testing.py",
    "bindings/ruby/spec/examples_spec.rb",
    "bindings/rust/tests/all/guide.rs",
)
# Git ignores these, and `make npm` has built them.
NODE_BUILD = "bindings/node/node_modules", "bindings/node/lib", "bindings/node/prebuilds"


@cache
def mixed_tree(release: Release) -> Path:
    """Returns today's files, with the samples of the release in place of today's."""
    tree = release.work / "mixed"
    shutil.rmtree(tree, ignore_errors=True)
    listed = subprocess.check_output(["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"], cwd=ROOT, text=True)
    for name in listed.split("\0")[:-1]:
        if os.path.lexists(ROOT / name):
            (tree / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy2(ROOT / name, tree / name, follow_symlinks=False)

    for source in (path for pattern in FROM_THE_RELEASE for path in release.tree.glob(pattern)):
        place = tree / source.relative_to(release.tree)
        if source.is_dir():
            shutil.rmtree(place, ignore_errors=True)
            shutil.copytree(source, place)
        else:
            shutil.copy(source, place)

    # After tools/set-address, the release's Go samples import a module that no longer exists.
    old, new = go_module(release.tree), go_module(ROOT)
    if old != new:
        for sample in [*tree.rglob("*.go"), *tree.rglob("*.md")]:
            sample.write_text(sample.read_text().replace(old, new))

    for name in NODE_BUILD:
        (tree / name).symlink_to(ROOT / name)
    # The copy of this script would build its program again.
    (tree / "tools/servers").write_text(f'#!/bin/sh\nexec "{ROOT}/tools/servers" "$@"\n')
    return tree


def go_module(tree: Path) -> str:
    """Returns the path by which programs import the Go package of this checkout."""
    return str(re.findall(r"^module (\S+)", (tree / "bindings/go/go.mod").read_text(), re.MULTILINE)[0])


def apply_edit(release: Release, edit: dict[str, str]) -> None:
    file = mixed_tree(release) / edit["file"]
    file.write_text(file.read_text().replace(edit["before"], edit["after"]))


def call(directory: Path, *command: str | Path, servers: int = 0, **variables: str) -> subprocess.CompletedProcess[str]:
    """Runs a command with this many servers, and with further environment variables."""
    prefix = [str(ROOT / "tools/servers"), "run", str(servers), "--"] if servers else []
    environment = {**os.environ, "CARGO_TARGET_DIR": str(TARGET), "REDLOCK_LIBRARY": str(TODAYS_LIBRARY), "THOROUGH": "", **variables}
    return subprocess.run(
        [*prefix, *command],
        cwd=directory,
        env=environment,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        errors="replace",
        check=False,
    )


def as_one(name: str, run: subprocess.CompletedProcess[str]) -> Result:
    return Result(name, run.stdout if run.returncode else None)


def completed(run: subprocess.CompletedProcess[str], results: list[Result]) -> list[Result]:
    """Adds a failure if the command has run no test, or has failed outside of its tests, as a compiler does."""
    is_explained = results and (run.returncode == 0 or any(result.failure is not None for result in results))
    return results if is_explained else [*results, Result("building and starting the tests", run.stdout)]


def rust_results(run: subprocess.CompletedProcess[str]) -> list[Result]:
    # The details of a failure may contain the results of a test that ran in a child process.
    summary, _, details = run.stdout.partition("\nfailures:\n")
    said = dict(re.findall(r"^---- (\S+) stdout ----\n(.*?)(?=^---- |\Z)", details, re.MULTILINE | re.DOTALL))
    ended = re.findall(r"^test (\S+) .*\.\.\. (ok|FAILED)$", summary, re.MULTILINE)
    return completed(run, [Result(test, None if end == "ok" else said.get(test, "")) for test, end in ended])


def junit_results(run: subprocess.CompletedProcess[str], report: Path) -> list[Result]:
    """Reads and deletes a report of pytest or of Node.js."""
    results = []
    for case in ElementTree.parse(report).iter("testcase") if report.exists() else []:
        failures = [f"{child.get('message')}\n{child.text}" for child in case if child.tag in ("failure", "error")]
        if case.find("skipped") is None:
            results.append(Result(case.get("name", ""), "\n".join(failures) if failures else None))
    report.unlink(missing_ok=True)
    return completed(run, results)


def c(release: Release) -> Iterator[Result]:
    """These programs are built from the release's headers, so they stand for binaries that find a new shared library."""
    tests = "program", "quickstart", "examples_of", "retry_loop"
    yield from rust_results(call(release.tree, release.programs["project"], "--skip=examples::", *tests, RUST_BACKTRACE="0"))

    library = f"RELEASE={TODAYS_LIBRARY.parent}"
    yield as_one("building examples-c", call(release.tree, "make", "examples", library, "CARGO=true", f"CARGO_TARGET_DIR={release.work}"))
    yield as_one("examples-c", call(release.tree, "tests/examples/run", release.work / "examples-c", servers=5))


def cli(release: Release) -> list[Result]:
    return rust_results(call(release.tree, release.programs["command"], "manual::", RUST_BACKTRACE="0"))


def cpp(release: Release) -> Iterator[Result]:
    """These programs are built from today's headers, because the layer for C++ is in its headers."""
    tree = mixed_tree(release)
    folder = TODAYS_LIBRARY.parent
    build = f'g++ -std=c++20 -pthread -Iinclude -o program "$@" -L{folder} -lredlock -Wl,-rpath,{folder}'
    run = 'REDLOCK_SERVERS="$REDLOCK_NODES?timeout=2s" timeout 120 ./program'

    # The function `page` of the release's script turns the manual's fragments into a test program, and passes it to `tested`.
    script = (release.tree / "tests/cpp/run").read_text()
    page = script[script.index("\npage() {") :].partition("\n}\n")[0]
    tested = f"tested() {{ shift; {build} && {run}; }}"
    fragments = f"root=$PWD work=$PWD; {tested}; {page}\n}}\npage g++ -DDOCTEST_CONFIG_IMPLEMENT_WITH_MAIN"
    yield as_one("the fragments of the manual", call(tree, "bash", "-c", fragments, servers=1))

    for source in sorted(tree.glob("examples/cpp/*.cpp")):
        # These two are only built, because one runs until it gets a signal, and the other needs a user on the server.
        line = build if source.stem in ("leader", "credentials") else f"{build} && {run}"
        yield as_one(source.name, call(tree, "bash", "-c", line, "bash", source, servers=1))


def go(release: Release) -> Iterator[Result]:
    tree = mixed_tree(release)
    toolchain, flags = (subprocess.check_output([ROOT / "tools" / tool], text=True).strip() for tool in ("go-toolchain", "go-flags"))
    variables = {
        "PATH": f"{toolchain}:{os.environ['PATH']}",
        "PKG_CONFIG_PATH": str(TARGET / "pkgconfig"),
        # Go's cache does not notice when pkg-config answers differently, but it does notice this.
        "CGO_LDFLAGS": f"-O2 -g -L{TARGET}/release -Wl,-rpath,{TARGET}/release",
        "GOTOOLCHAIN": "local",
        "GOFLAGS": flags,
    }
    examples = 'REDIS_URL="$REDLOCK_NODES?timeout=2s" go test -vet=off -count=1 -json example_test.go'
    runs = [call(tree / "bindings/go" / folder, "sh", "-c", examples, servers=1, **variables) for folder in (".", "redsync")]
    runs.append(call(tree, "tests/go/page", "-json", servers=1, **variables))
    for run in runs:
        events = [event for line in run.stdout.splitlines() if line.startswith('{"') and "Test" in (event := json.loads(line))]
        results = []
        for end in (event for event in events if event["Action"] in ("pass", "fail")):
            said = "".join(event.get("Output", "") for event in events if event["Test"] == end["Test"])
            results.append(Result(end["Test"], said if end["Action"] == "fail" else None))
        yield from completed(run, results)


def node(release: Release) -> list[Result]:
    report = release.work / "node.xml"
    options = "--test-name-pattern=run_as_printed", "--test-reporter=junit", f"--test-reporter-destination={report}"
    package = mixed_tree(release) / "bindings/node"
    return junit_results(call(package, "node", *options, "tests/package.test.mjs", servers=5, REDLOCK_BACKEND="addon"), report)


def python(release: Release) -> list[Result]:
    report = release.work / "python.xml"
    selection = "test_examples.py", "test_testing.py", "-k", "(test_examples or of_the_page) and not benchmark"
    return junit_results(call(mixed_tree(release) / "bindings/python/tests", "./run", f"--junitxml={report}", *selection), report)


def ruby(release: Release) -> list[Result]:
    report = release.work / "ruby.json"
    report.write_text("")
    selection = "spec/examples_spec.rb", "--example-matches", "^Examples (run|of the README|of the page)"
    run = call(
        mixed_tree(release) / "bindings/ruby", "rspec", "--format=progress", "--format=json", f"--out={report}", *selection, servers=5
    )
    examples = json.loads(report.read_text() or "{}").get("examples", [])
    return completed(run, [Result(example["description"], example.get("exception", {}).get("message")) for example in examples])


def rust(release: Release) -> list[Result]:
    options = "--locked", "--no-default-features", "--features=ring,redis-rs,tokio,tracing", "--test=all"
    # In today's folder, Cargo could not tell this copy of the crate from the original.
    command = "cargo", "test", f"--target-dir={release.work}/cargo", *options, "guide::"
    return rust_results(call(mixed_tree(release) / "bindings/rust", *command, RUST_BACKTRACE="0"))
