"""Builds and runs the manual's recipes for scheduled jobs, each on its scheduler."""

import os
import re
import signal
import subprocess
import sys
from collections.abc import Callable
from dataclasses import dataclass

from conftest import PATIENCE_S, ROOT, Site
from test_deployments import PYTHON_JOB, RUBY_JOB, events, node_handler
from test_frameworks import blocks, compile_go, compile_nestjs, link_node_packages

type Copy = subprocess.Popen[bytes]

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
#: It works until the file "finish" exists, or until it is told to stop.
NODE_JOB = """
import { existsSync } from "node:fs";
async function writeReport(signal = new AbortController().signal) {
  console.log(`job begins in ${process.pid}`);
  while (!existsSync("finish")) {
    await new Promise((resolve) => setTimeout(resolve, 100));
    signal.throwIfAborted();
  }
  console.log("job ends");
}
"""


@dataclass(frozen=True)
class Schedule:
    """Replaces the times of a recipe. By default, all ticks of a test belong to one run."""

    #: Whether the job is due, for a daemon every second. Otherwise only the call that resumes at a machine's start can run it.
    fires: bool = True
    every_s: int = 3600

    @property
    def cron(self) -> str:
        """A cron expression with a field for the seconds."""
        return '"* * * * * *"' if self.fires else '"0 0 0 29 2 *"'


def adapted(recipe: str, replacements: dict[str, str]) -> str:
    for old, new in replacements.items():
        assert old in recipe
        recipe = recipe.replace(old, new)
    return recipe


def first_block(page: str, after: str) -> str:
    section = (ROOT / "docs" / page).read_text().split(after)[1]
    return str(re.findall(r"```\w+\n(.*?)```", section, re.DOTALL)[0])


def apscheduler(site: Site, schedule: Schedule) -> list[str]:
    times = {'second="0"': 'second="*"' if schedule.fires else 'year="2200"', "every=60": f"every={schedule.every_s}"}
    site.write("app.py", PYTHON_JOB + adapted(blocks("APScheduler")[0], times))
    return [sys.executable, "app.py"]


def rufus_scheduler(site: Site, schedule: Schedule) -> list[str]:
    recipe = adapted(blocks("rufus-scheduler")[0], {'"0 * * * * *"': schedule.cron, "every: 60": f"every: {schedule.every_s}"})
    site.write("app.rb", RUBY_REPORT + recipe + "scheduler.join")
    return ["ruby", "app.rb"]


def rake(site: Site, schedule: Schedule) -> list[str]:
    site.write("Rakefile", RUBY_REPORT + adapted(blocks("A Rake task under cron")[0], {"86_400": str(schedule.every_s)}))
    return ["rake", "report"] if schedule.fires else ["rake", "report", "RESUME=1"]


def cli_command(site: Site, schedule: Schedule, line: str) -> list[str]:
    """Returns the words of a line that runs ./report.sh."""
    script = site.directory / "report.sh"
    if not script.exists():
        script.write_text(SHELL_JOB)
        script.chmod(0o755)
    words = adapted(line, {"--every 1d": f"--every {schedule.every_s}s"}).split()
    return words[words.index("redlock") :]


def crontab(site: Site, schedule: Schedule) -> list[str]:
    at_boot, at_night = first_block("recipes.md", "# Once per interval\n").splitlines()[-2:]
    return cli_command(site, schedule, at_night if schedule.fires else at_boot)


def systemd_timer(site: Site, schedule: Schedule) -> list[str]:
    [line] = re.findall(r"^ExecStart=(.*)", first_block("recipes.md", "# With a systemd timer\n"), re.MULTILINE)
    start = "redlock once" if schedule.fires else "redlock once --resume"
    return cli_command(site, schedule, adapted(line, {"/usr/local/bin/redlock once": start, "/usr/local/bin/report": "./report.sh"}))


def cpp(site: Site, schedule: Schedule) -> list[str]:
    program = "due" if schedule.fires else "resuming"
    if not (site.directory / program).exists():
        every = f"{schedule.every_s}s" if schedule.fires else f"redlock::schedule({schedule.every_s}s).resume()"
        recipe = adapted(first_block("cpp.md", "# Scheduled jobs\n"), {"24h": every})
        site.write("app.cpp", CPP_JOB + f'int main() {{ const redlock::client client(getenv("REDLOCK_SERVERS"));\n{recipe}}}')
        site.run("ln", "-sf", os.environ["REDLOCK_LIBRARY"], "libredlock.so.0")
        site.run("g++", "-std=c++23", f"-I{ROOT}/include", "app.cpp", "libredlock.so.0", "-pthread", "-Wl,-rpath,$ORIGIN", "-o", program)
    return [f"./{program}"]


def node_recipe(site: Site, heading: str, schedule: Schedule) -> str:
    if not (site.directory / "node_modules").exists():
        link_node_packages(site)
    return adapted(blocks(heading)[0], {'"0 * * * * *"': schedule.cron, "60_000": str(schedule.every_s * 1000)}) + NODE_JOB


def node_cron(site: Site, schedule: Schedule) -> list[str]:
    site.write("app.js", node_recipe(site, "node-cron", schedule) + node_handler("stopReports()"))
    return ["node", "app.js"]


def nestjs(site: Site, schedule: Schedule) -> list[str]:
    compile_nestjs(site, node_recipe(site, "NestJS", schedule))
    return ["node", "app.js"]


def robfig_cron(site: Site, schedule: Schedule) -> list[str]:
    cron = '"@every 1s"' if schedule.fires else '"0 0 29 2 *"'
    recipe = adapted(blocks("robfig/cron")[0], {'"* * * * *"': cron, "time.Minute": f"{schedule.every_s}*time.Second"})
    compile_go(site, recipe + "func shutDown(scheduler *cron.Cron) error { scheduler.Stop(); return nil }")
    return ["./app"]


def gocron(site: Site, schedule: Schedule) -> list[str]:
    recipe = adapted(blocks("gocron")[0], {'"0 * * * * *"': schedule.cron, "time.Minute": f"{schedule.every_s}*time.Second"})
    compile_go(site, recipe + "func shutDown(scheduler gocron.Scheduler) error { return scheduler.Shutdown() }")
    return ["./app"]


def start_copy(site: Site, command: list[str], connected_s: int) -> Copy:
    """Starts another copy, and returns when it has been connected for this long."""
    known = {client["id"] for client in site.server.client_list()}
    copy = site.start(*command)
    site.wait_for(lambda: any(client["id"] not in known and int(client["age"]) >= connected_s for client in site.server.client_list()))
    return copy


def start_and_let_fire(site: Site, command: list[str]) -> Copy:
    return start_copy(site, command, 3)


@dataclass(frozen=True)
class Recipe:
    #: Writes the program, and returns its command.
    build: Callable[[Site, Schedule], list[str]]
    #: A daemon keeps running. Any other program is started for one run, as by cron.
    is_daemon: bool = True
    #: After SIGTERM, the program lets its job finish. Any other program stops its job.
    finishes_job: bool = False
    #: Otherwise SIGTERM kills the program, and its lock has to expire.
    handles_sigterm: bool = True
    status_after_sigterm: int = 0

    def terminate(self, site: Site, copy: Copy) -> None:
        copy.terminate()
        site.join(copy, self.status_after_sigterm)

    def end(self, site: Site, copy: Copy) -> None:
        """Lets a copy end in its normal way."""
        if self.is_daemon:
            self.terminate(site, copy)
        else:
            site.join(copy)

    def call(self, site: Site, command: list[str]) -> None:
        """Lets another copy make its calls, none of which has to wait, and end."""
        self.end(site, start_and_let_fire(site, command) if self.is_daemon else site.start(*command))

    def start_pair(self, site: Site, command: list[str]) -> tuple[Copy, Copy]:
        """Returns a copy that has started the job, and one that stands by."""
        starts = events(site).count("begins") if (site.directory / "output").exists() else 0
        holder = site.start(*command)
        site.wait_for(lambda: events(site).count("begins") == starts + 1)
        standby = start_and_let_fire(site, command) if self.is_daemon else start_copy(site, command, 0)
        site.wait_for(lambda: bool(site.server.exists("report:redlock-queue")))
        return holder, standby

    def check_error(self, site: Site, copy: Copy, pattern: str) -> None:
        """A daemon prints the error and keeps running. Any other program prints it and fails."""
        if self.is_daemon:
            site.wait_for(lambda: re.search(pattern, site.errors()) is not None)
            assert copy.poll() is None
        else:
            assert copy.wait(PATIENCE_S) != 0
            assert re.search(pattern, site.errors())


RECIPES = [
    Recipe(apscheduler, finishes_job=True),
    Recipe(rufus_scheduler, finishes_job=True, status_after_sigterm=-signal.SIGTERM),
    Recipe(node_cron),
    Recipe(nestjs, status_after_sigterm=-signal.SIGTERM),
    Recipe(robfig_cron),
    Recipe(gocron),
    Recipe(rake, is_daemon=False, status_after_sigterm=1),
    Recipe(crontab, is_daemon=False, status_after_sigterm=128 + signal.SIGTERM),
    Recipe(systemd_timer, is_daemon=False, status_after_sigterm=128 + signal.SIGTERM),
    Recipe(cpp, is_daemon=False, handles_sigterm=False, status_after_sigterm=-signal.SIGTERM),
]


def name_of(recipe: Recipe) -> str:
    return recipe.build.__name__
