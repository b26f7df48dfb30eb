"""Takes every recipe for a scheduled job through the same events: a late copy, SIGTERM, a server that fails, and a lost lock."""

from __future__ import annotations

import os
import re
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from dataclasses import dataclass

import pytest

import test_frameworks
from conftest import PATIENCE_S, ROOT, URL, Site
from test_deployments import PYTHON_JOB, RUBY_JOB, events, working
from test_frameworks import PAGE, blocks, faster

ONE_RUN = ["begins", "ends"]
RUBY_REPORT = RUBY_JOB + "def write_report = ship_order\n"
SHELL_JOB = """#!/bin/sh
echo "job begins in $$"
until [ -e finish ]; do sleep 0.1; done
echo "job ends"
"""
CPP_JOB = """
#include <iostream>
#include <redlock.hpp>
#include <unistd.h>
using namespace std::chrono_literals;

void write_report() {
    std::cout << "job begins in " << getpid() << std::endl;
    while (access("finish", F_OK) != 0) usleep(100'000);
    std::cout << "job ends" << std::endl;
}
"""


def first_block(page: str, heading: str) -> str:
    section = (ROOT / "docs" / page).read_text().split(f"# {heading}\n")[1]
    return str(re.findall(r"```\w+\n(.*?)```", section, re.DOTALL)[0])


def scheduled_job(language: str) -> str:
    """Returns the example for one run a minute in a language's guide. Python's guide has it in a sentence."""
    text = (ROOT / "docs" / f"{language}.md").read_text().split("a scheduled job only once")[1].split("\n## ")[0]
    return str((re.findall(r"```\w+\n(.*?)```", text, re.DOTALL) or re.findall(r"`(.*?)`", text))[0])


def apscheduler(site: Site) -> list[str]:
    site.write("app.py", PYTHON_JOB + faster("APScheduler", 'second="0"', 'second="*"'))
    return [sys.executable, "app.py"]


def rufus_scheduler(site: Site) -> list[str]:
    site.write("app.rb", RUBY_REPORT + faster("rufus-scheduler", '"0 * * * * *"', '"* * * * * *"') + "scheduler.join")
    return ["ruby", "app.rb"]


def rake(site: Site) -> list[str]:
    site.write("Rakefile", RUBY_REPORT + blocks("A Rake task under cron")[0])
    return ["rake", "report"]


def crontab(site: Site) -> list[str]:
    site.write("report.sh", SHELL_JOB)
    (site.directory / "report.sh").chmod(0o755)
    line = first_block("recipes.md", "Once per interval").splitlines()[-1]
    return line.replace("-w 30s", "-w 5s").split()[5:]


def cpp(site: Site) -> list[str]:
    recipe = scheduled_job("cpp")
    site.write("app.cpp", CPP_JOB + f'int main() {{ const redlock::client client(getenv("REDLOCK_SERVERS"));\n{recipe}}}')
    (site.directory / "libredlock.so.0").symlink_to(os.environ["REDLOCK_LIBRARY"])
    site.run("g++", "-std=c++17", f"-I{ROOT}/include", "app.cpp", "libredlock.so.0", "-pthread", "-Wl,-rpath,$ORIGIN", "-o", "app")
    return ["./app"]


def has_waiter(site: Site) -> bool:
    return bool(site.server.exists("report:redlock-queue"))


@dataclass(frozen=True)
class Recipe:
    #: Writes the program, and returns its command.
    build: Callable[[Site], list[str]]
    #: A daemon fires every second. Any other program is started for one run, as by cron.
    is_daemon: bool = True
    status_after_sigterm: int = 0

    def stop(self, site: Site, copy: subprocess.Popen[bytes]) -> None:
        """Lets a copy end in its normal way."""
        if self.is_daemon:
            copy.terminate()
        site.join(copy, self.status_after_sigterm if self.is_daemon else 0)

    def stop_after_a_skip(self, site: Site, copy: subprocess.Popen[bytes]) -> None:
        """Ends the only copy that is left, once it has found the lock busy."""
        if self.is_daemon:
            site.server.delete("report:redlock-queue")
            site.wait_for(lambda: has_waiter(site))
        self.stop(site, copy)

    def check_error(self, site: Site, copy: subprocess.Popen[bytes], pattern: str) -> None:
        """A daemon prints the error and keeps running. Any other program prints it and fails."""
        if self.is_daemon:
            site.wait_for(lambda: re.search(pattern, site.errors()) is not None)
            assert copy.poll() is None
        else:
            assert copy.wait(PATIENCE_S) != 0
            assert re.search(pattern, site.errors())


RECIPES = [
    Recipe(apscheduler),
    Recipe(rufus_scheduler, status_after_sigterm=-signal.SIGTERM),
    Recipe(rake, is_daemon=False, status_after_sigterm=1),
    Recipe(crontab, is_daemon=False, status_after_sigterm=128 + signal.SIGTERM),
    Recipe(cpp, is_daemon=False, status_after_sigterm=-signal.SIGTERM),
]
every_recipe = pytest.mark.parametrize("recipe", RECIPES, ids=lambda recipe: recipe.build.__name__)


@every_recipe
def test_three_copies_run_the_job_once_although_one_starts_late(site: Site, recipe: Recipe) -> None:
    command = recipe.build(site)
    punctual = [site.start(*command) for _ in range(2)]
    winner = working(site, punctual)
    # Each copy has one connection, beside that of the test.
    site.wait_for(lambda: len(site.server.client_list()) > 2 and has_waiter(site))
    site.write("finish", "")
    recipe.stop(site, winner)
    assert site.server.get("report") == "redlock-resting"
    # A slow machine must not outlast the minimum hold time.
    site.server.expire("report", 3600)

    [loser] = set(punctual) - {winner}
    recipe.stop_after_a_skip(site, loser)
    recipe.stop_after_a_skip(site, site.start(*command))
    assert events(site) == ONE_RUN
    # A skip is no error. Go only mentions its wait, and APScheduler the ticks that fall into a run or a wait.
    assert [line for line in site.errors().splitlines() if not re.search("INFO redlock: waiting|number of running instances", line)] == []


@every_recipe
def test_the_job_runs_again_in_the_next_interval(site: Site, recipe: Recipe) -> None:
    command = recipe.build(site)
    site.write("finish", "")
    if recipe.is_daemon:
        site.start(*command)
    for runs in 1, 2:
        if not recipe.is_daemon:
            site.join(site.start(*command))
        site.wait_for(lambda: site.server.get("report") == "redlock-resting")
        assert events(site) == ONE_RUN * runs
        interval_s = 86_400 if recipe.build is crontab else 60
        assert 0 < site.server.ttl("report") < interval_s
        site.server.delete("report")


@every_recipe
def test_sigterm_lets_the_job_finish_or_fails_the_process(site: Site, recipe: Recipe) -> None:
    copy = working(site, [site.start(*recipe.build(site))])
    token = site.server.get("report")
    copy.terminate()
    if recipe.is_daemon:
        time.sleep(2)
        assert site.server.get("report") == token
        site.write("finish", "")
    site.join(copy, recipe.status_after_sigterm)
    assert events(site) == (ONE_RUN if recipe.is_daemon else ["begins"])
    assert site.server.exists("report")


@every_recipe
def test_a_refused_login_is_reported(site: Site, recipe: Recipe) -> None:
    site.variables["REDLOCK_SERVERS"] = URL.replace("://", "://nobody:wrong@") + "?timeout=5s"
    recipe.check_error(site, site.start(*recipe.build(site)), "WRONGPASS")
    assert events(site) == []


@every_recipe
def test_a_server_that_stays_down_is_reported(site: Site, recipe: Recipe, ports: list[int]) -> None:
    site.variables["REDLOCK_SERVERS"] = f"redis://127.0.0.1:{ports[0]}"
    recipe.check_error(site, site.start(*recipe.build(site)), 'no quorum for "report"')
    assert events(site) == []


@every_recipe
def test_a_lock_that_is_lost_during_the_job_is_reported(site: Site, recipe: Recipe) -> None:
    copy = working(site, [site.start(*recipe.build(site))])
    site.server.set("report", "another holder")
    time.sleep(2)
    site.write("finish", "")
    recipe.check_error(site, copy, r"\blost\b")


@pytest.mark.parametrize("recipe", [recipe for recipe in RECIPES if recipe.build not in (crontab, cpp)], ids=lambda recipe: recipe.build.__name__)
def test_another_copy_takes_over_from_a_job_that_hangs(site: Site, recipe: Recipe, monkeypatch: pytest.MonkeyPatch) -> None:
    seconds = {"50": "1", "50_000": "1_000", "3600": "8", "3_600_000": "8_000", "time.Hour": "8*time.Second"}
    page = re.sub(r"(?i)(m(?:in|ax)_?hold\W+)([\w.]+)", lambda found: found[1] + seconds[found[2]], PAGE)
    monkeypatch.setattr(test_frameworks, "PAGE", page)
    command = recipe.build(site)
    working(site, [site.start(*command)])
    token = site.server.get("report")
    site.wait_for(lambda: site.server.get("report") != token and "maximum hold time" in site.errors())
    site.start(*command)
    site.wait_for(lambda: events(site).count("begins") > 1)


@pytest.mark.parametrize("language", ["c", "cpp", "python", "ruby", "rust"])
def test_the_scheduled_job_of_each_guide_has_a_maximum_hold_time(language: str) -> None:
    assert re.search(r"(?i)max_?hold", scheduled_job(language))


def test_the_crontab_stops_a_job_that_hangs(site: Site) -> None:
    command = crontab(site)
    command[command.index("--min-hold") + 1] = "1s"
    command[command.index("--max-hold") + 1] = "3s"
    site.join(site.start(*command), 76)
    assert "--max-hold" in site.errors()
    site.wait_for(lambda: not site.server.exists("report"))


def test_the_next_run_starts_beside_a_job_that_exceeds_its_maximum_hold_time(site: Site) -> None:
    recipe = first_block("kinds-of-locks.md", "Minimum hold time").replace("min_hold=50, max_hold=3600", "min_hold=1, max_hold=8")
    site.write("app.py", PYTHON_JOB + recipe.replace('print("reported")', "work()"))
    working(site, [site.start(sys.executable, "app.py")])
    site.wait_for(lambda: not site.server.exists("report") and "maximum hold time" in site.errors())
    site.start(sys.executable, "app.py")
    site.wait_for(lambda: events(site) == ["begins", "begins"])
