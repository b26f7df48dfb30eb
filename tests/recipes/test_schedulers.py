"""Takes the scheduled jobs of Python, Ruby, C++ and cron through the same events: a late copy, a crash, a deployment, and failures."""

import os
import re
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from dataclasses import dataclass

import pytest

from conftest import PATIENCE_S, ROOT, URL, Site
from test_deployments import PYTHON_JOB, RUBY_JOB, events, working
from test_frameworks import blocks, faster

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
#: Replaces the interval of every recipe. All ticks of a test belong to one run, however slow the machine is.
EVERY_S = 3600


def replaced(recipe: str, old: str, new: str) -> str:
    assert old in recipe
    return recipe.replace(old, new)


def first_block(page: str, after: str) -> str:
    section = (ROOT / "docs" / page).read_text().split(after)[1]
    return str(re.findall(r"```\w+\n(.*?)```", section, re.DOTALL)[0])


def apscheduler(site: Site, is_due: bool) -> list[str]:
    recipe = faster("APScheduler", 'second="0"', 'second="*"' if is_due else 'year="2200"')
    site.write("app.py", PYTHON_JOB + replaced(recipe, "every=60", f"every={EVERY_S}"))
    return [sys.executable, "app.py"]


def rufus_scheduler(site: Site, is_due: bool) -> list[str]:
    recipe = faster("rufus-scheduler", '"0 * * * * *"', '"* * * * * *"' if is_due else '"0 0 0 29 2 *"')
    site.write("app.rb", RUBY_REPORT + replaced(recipe, "every: 60", f"every: {EVERY_S}") + "scheduler.join")
    return ["ruby", "app.rb"]


def rake(site: Site, is_due: bool) -> list[str]:
    site.write("Rakefile", RUBY_REPORT + replaced(blocks("A Rake task under cron")[0], "86_400", str(EVERY_S)))
    return ["rake", "report"] if is_due else ["rake", "report", "RESUME=1"]


def crontab(site: Site, is_due: bool) -> list[str]:
    script = site.directory / "report.sh"
    if not script.exists():
        script.write_text(SHELL_JOB)
        script.chmod(0o755)
    at_boot, at_night = first_block("recipes.md", "# Once per interval\n").splitlines()[-2:]
    words = replaced(at_night if is_due else at_boot, "--every 1d", f"--every {EVERY_S}s").split()
    return words[words.index("redlock") :]


def cpp(site: Site, is_due: bool) -> list[str]:
    program = "due" if is_due else "resuming"
    if not (site.directory / program).exists():
        schedule = f"{EVERY_S}s" if is_due else f"redlock::schedule({EVERY_S}s).resume()"
        recipe = replaced(first_block("cpp.md", "# Scheduled jobs\n"), "24h", schedule)
        site.write("app.cpp", CPP_JOB + f'int main() {{ const redlock::client client(getenv("REDLOCK_SERVERS"));\n{recipe}}}')
        site.run("ln", "-sf", os.environ["REDLOCK_LIBRARY"], "libredlock.so.0")
        site.run("g++", "-std=c++23", f"-I{ROOT}/include", "app.cpp", "libredlock.so.0", "-pthread", "-Wl,-rpath,$ORIGIN", "-o", program)
    return [f"./{program}"]


def has_standby(site: Site) -> bool:
    return bool(site.server.exists("report:redlock-queue"))


def state(site: Site) -> str:
    """Returns the state of the last run, as an inspection shows it."""
    program = "import libredlock; run = libredlock.Client().inspect('report').last_run; print(run and run.state)"
    return site.run(sys.executable, "-c", program).strip()


@dataclass(frozen=True)
class Recipe:
    #: Writes the program, and returns its command. If the job is not due, the program only does what it does at a machine's start.
    build: Callable[[Site, bool], list[str]]
    #: A daemon fires every second, and lets its job finish after SIGTERM. Any other program is started for one run, as by cron.
    is_daemon: bool = True
    status_after_sigterm: int = 0

    def stop(self, site: Site, copy: subprocess.Popen[bytes]) -> None:
        """Lets a copy end in its normal way."""
        if self.is_daemon:
            copy.terminate()
        site.join(copy, self.status_after_sigterm if self.is_daemon else 0)

    def start_pair(self, site: Site, is_due: bool = True) -> list[subprocess.Popen[bytes]]:
        """Returns a copy that runs the job, and one that stands by. If the job is not due, that is its second start."""
        command = self.build(site, is_due)
        holder = site.start(*command)
        site.wait_for(lambda: events(site).count("begins") == (1 if is_due else 2))
        connections = len(site.server.client_list())
        standby = site.start(*command)
        site.wait_for(lambda: len(site.server.client_list()) > connections and has_standby(site))
        return [holder, standby]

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


def kill(site: Site, copy: subprocess.Popen[bytes]) -> None:
    os.killpg(copy.pid, signal.SIGKILL)
    site.join(copy, -signal.SIGKILL)


@every_recipe
def test_three_copies_run_the_job_once_although_one_starts_late(site: Site, recipe: Recipe) -> None:
    copies = recipe.start_pair(site)
    site.write("finish", "")
    for copy in copies:
        recipe.stop(site, copy)

    late = site.start(*recipe.build(site, True))
    if recipe.is_daemon:
        site.wait_for(lambda: len(site.server.client_list()) > 1)
        time.sleep(2)
    recipe.stop(site, late)
    assert (events(site), state(site)) == (ONE_RUN, "done")
    # A skip is no error. APScheduler only mentions the ticks that fall into a run or a wait.
    assert [line for line in site.errors().splitlines() if "number of running instances" not in line] == []


@every_recipe
def test_the_job_runs_again_in_the_next_interval(site: Site, recipe: Recipe, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(globals(), "EVERY_S", 4)
    command = recipe.build(site, True)
    site.write("finish", "")
    copy = site.start(*command)
    if not recipe.is_daemon:
        site.join(copy)
        time.sleep(EVERY_S)
        site.join(site.start(*command))
    site.wait_for(lambda: events(site)[:4] == ONE_RUN * 2)


@every_recipe
def test_a_standby_takes_over_from_a_machine_that_is_killed(site: Site, recipe: Recipe) -> None:
    holder, standby = recipe.start_pair(site)
    kill(site, holder)
    site.wait_for(lambda: events(site) == ["begins", "begins"])
    site.write("finish", "")
    recipe.stop(site, standby)
    assert (events(site), state(site)) == (["begins", *ONE_RUN], "done")


@every_recipe
def test_a_rolling_deployment_neither_loses_nor_repeats_the_run(site: Site, recipe: Recipe) -> None:
    holder, standby = recipe.start_pair(site)
    standby.terminate()
    site.join(standby, recipe.status_after_sigterm)

    # A daemon lets its job go on, until its grace period is over.
    token = site.server.get("report")
    holder.terminate()
    if recipe.is_daemon:
        time.sleep(2)
        assert site.server.get("report") == token
        kill(site, holder)
    else:
        site.join(holder, recipe.status_after_sigterm)

    replacements = recipe.start_pair(site, is_due=False)
    site.write("finish", "")
    for copy in replacements:
        recipe.stop(site, copy)
    assert (events(site), state(site)) == (["begins", *ONE_RUN], "done")


@pytest.mark.parametrize("recipe", [recipe for recipe in RECIPES if recipe.is_daemon], ids=lambda recipe: recipe.build.__name__)
def test_a_daemon_finishes_its_job_after_sigterm(site: Site, recipe: Recipe) -> None:
    holder, standby = recipe.start_pair(site)
    holder.terminate()
    time.sleep(2)
    site.write("finish", "")
    site.join(holder, recipe.status_after_sigterm)
    recipe.stop(site, standby)
    assert (events(site), state(site)) == (ONE_RUN, "done")


@every_recipe
def test_a_refused_login_is_reported(site: Site, recipe: Recipe) -> None:
    site.variables["REDLOCK_SERVERS"] = URL.replace("://", "://nobody:wrong@") + "?timeout=5s"
    recipe.check_error(site, site.start(*recipe.build(site, True)), "WRONGPASS")
    assert events(site) == []


@every_recipe
def test_a_server_that_stays_down_is_reported(site: Site, recipe: Recipe, ports: list[int], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(globals(), "EVERY_S", 4)
    site.variables["REDLOCK_SERVERS"] = f"redis://127.0.0.1:{ports[0]}"
    recipe.check_error(site, site.start(*recipe.build(site, True)), 'no quorum for "report"')
    assert events(site) == []


@every_recipe
def test_a_lock_that_is_lost_during_the_job_is_reported(site: Site, recipe: Recipe) -> None:
    copy = working(site, [site.start(*recipe.build(site, True))])
    site.server.set("report", "another holder")
    time.sleep(2)
    site.write("finish", "")
    recipe.check_error(site, copy, r"\blost\b")


def test_the_crontab_stops_a_job_that_hangs(site: Site) -> None:
    command = crontab(site, True)
    site.join(site.start(*command[:2], "--max-hold", "3s", *command[2:]), 76)
    assert "--max-hold" in site.errors()
    site.wait_for(lambda: not site.server.exists("report"))


def test_the_next_run_starts_beside_a_job_that_exceeds_its_maximum_hold_time(site: Site) -> None:
    recipe = first_block("kinds-of-locks.md", "# Minimum hold time\n").replace("min_hold=50, max_hold=3600", "min_hold=1, max_hold=8")
    site.write("app.py", PYTHON_JOB + recipe.replace('print("reported")', "work()"))
    working(site, [site.start(sys.executable, "app.py")])
    site.wait_for(lambda: not site.server.exists("report") and "maximum hold time" in site.errors())
    site.start(sys.executable, "app.py")
    site.wait_for(lambda: events(site) == ["begins", "begins"])
