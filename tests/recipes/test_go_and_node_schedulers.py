"""Takes the schedulers of Go and Node.js, whose shutdown stops the job, through a late copy, a crash, a deployment and a failed server."""

import re
import signal
import subprocess
import time
from collections.abc import Callable
from dataclasses import dataclass

import pytest

from conftest import URL, Site
from test_deployments import events, node_handler, working
from test_frameworks import blocks, compile_go, compile_nestjs, link_node_packages

ONE_RUN = ["begins", "ends"]
TAKEN_OVER = ["begins", "begins", "ends"]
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
    """Replaces the minute of a recipe. By default, all ticks of a test belong to one run."""

    #: Whether the scheduler fires every second. Otherwise it fires on 29 February, so only the call that resumes can start the job.
    fires: bool = True
    every_s: int = 3600

    @property
    def cron(self) -> str:
        """A cron expression with a field for the seconds."""
        return '"* * * * * *"' if self.fires else '"0 0 0 29 2 *"'


def adapted(heading: str, replacements: dict[str, str]) -> str:
    recipe = blocks(heading)[0]
    for old, new in replacements.items():
        assert old in recipe
        recipe = recipe.replace(old, new)
    return recipe


def node_recipe(site: Site, heading: str, schedule: Schedule) -> str:
    if not (site.directory / "node_modules").exists():
        link_node_packages(site)
    return adapted(heading, {'"0 * * * * *"': schedule.cron, "60_000": str(schedule.every_s * 1000)}) + NODE_JOB


def node_cron(site: Site, schedule: Schedule) -> list[str]:
    site.write("app.js", node_recipe(site, "node-cron", schedule) + node_handler("stopReports()"))
    return ["node", "app.js"]


def nestjs(site: Site, schedule: Schedule) -> list[str]:
    compile_nestjs(site, node_recipe(site, "NestJS", schedule))
    return ["node", "app.js"]


def robfig_cron(site: Site, schedule: Schedule) -> list[str]:
    cron = '"@every 1s"' if schedule.fires else '"0 0 29 2 *"'
    recipe = adapted("robfig/cron", {'"* * * * *"': cron, "time.Minute": f"{schedule.every_s}*time.Second"})
    compile_go(site, recipe + "func shutDown(scheduler *cron.Cron) error { scheduler.Stop(); return nil }")
    return ["./app"]


def gocron(site: Site, schedule: Schedule) -> list[str]:
    recipe = adapted("gocron", {'"0 * * * * *"': schedule.cron, "time.Minute": f"{schedule.every_s}*time.Second"})
    compile_go(site, recipe + "func shutDown(scheduler gocron.Scheduler) error { return scheduler.Shutdown() }")
    return ["./app"]


@dataclass(frozen=True)
class Recipe:
    #: Writes the program, and returns its command.
    build: Callable[[Site, Schedule], list[str]]
    status_after_sigterm: int = 0

    def stop(self, site: Site, copy: subprocess.Popen[bytes]) -> None:
        copy.terminate()
        site.join(copy, self.status_after_sigterm)


RECIPES = [
    Recipe(node_cron),
    Recipe(nestjs, status_after_sigterm=-signal.SIGTERM),
    Recipe(robfig_cron),
    Recipe(gocron),
]
every_recipe = pytest.mark.parametrize("recipe", RECIPES, ids=lambda recipe: recipe.build.__name__)


def start_and_let_fire(site: Site, command: list[str]) -> subprocess.Popen[bytes]:
    """Starts another copy, and returns when it has connected and its scheduler has had the time to fire."""
    known = {client["id"] for client in site.server.client_list()}
    copy = site.start(*command)
    site.wait_for(lambda: any(client["id"] not in known and int(client["age"]) >= 3 for client in site.server.client_list()))
    return copy


def start_holder_and_standby(site: Site, command: list[str]) -> tuple[subprocess.Popen[bytes], subprocess.Popen[bytes]]:
    return working(site, [site.start(*command)]), start_and_let_fire(site, command)


def finish_job(site: Site) -> None:
    site.write("finish", "")
    site.wait_for(lambda: "ends" in events(site) and not site.server.exists("report"))


def complaints(site: Site) -> list[str]:
    """Go also mentions its waits."""
    return [line for line in site.errors().splitlines() if "INFO redlock:" not in line]


def wait_for_error(site: Site, pattern: str) -> None:
    """A scheduler prints the error, and keeps running."""
    site.wait_for(lambda: re.search(pattern, site.errors()) is not None)


@every_recipe
def test_three_copies_run_the_job_once_although_one_starts_late(site: Site, recipe: Recipe) -> None:
    command = recipe.build(site, Schedule())
    punctual = start_holder_and_standby(site, command)
    finish_job(site)
    for copy in *punctual, start_and_let_fire(site, command):
        recipe.stop(site, copy)
    assert events(site) == ONE_RUN
    assert complaints(site) == []


@every_recipe
def test_the_job_runs_again_in_the_next_interval(site: Site, recipe: Recipe) -> None:
    site.write("finish", "")
    site.start(*recipe.build(site, Schedule(every_s=4)))
    site.wait_for(lambda: events(site)[:4] == ONE_RUN * 2)


@every_recipe
def test_a_standby_takes_over_from_a_killed_machine(site: Site, recipe: Recipe) -> None:
    site.variables["REDLOCK_TTL"] = "5s"
    holder, standby = start_holder_and_standby(site, recipe.build(site, Schedule()))
    holder.kill()
    site.join(holder, -signal.SIGKILL)
    site.wait_for(lambda: events(site) == ["begins", "begins"])
    finish_job(site)
    time.sleep(2)  # Further ticks.
    recipe.stop(site, standby)
    assert events(site) == TAKEN_OVER


@every_recipe
def test_a_rolling_deployment_neither_loses_nor_repeats_a_run(site: Site, recipe: Recipe) -> None:
    # No lock may have to expire.
    site.variables["REDLOCK_TTL"] = "10m"
    holder, standby = start_holder_and_standby(site, recipe.build(site, Schedule()))
    recipe.stop(site, standby)
    recipe.stop(site, holder)
    assert events(site) == ["begins"]

    command = recipe.build(site, Schedule(fires=False))
    first = site.start(*command)
    site.wait_for(lambda: events(site) == ["begins", "begins"])
    second = start_and_let_fire(site, command)
    finish_job(site)
    for copy in first, second, start_and_let_fire(site, command):
        recipe.stop(site, copy)
    assert events(site) == TAKEN_OVER
    assert complaints(site) == []


@every_recipe
def test_a_start_between_two_ticks_begins_no_run(site: Site, recipe: Recipe) -> None:
    recipe.stop(site, start_and_let_fire(site, recipe.build(site, Schedule(fires=False))))
    assert events(site) == []


@every_recipe
def test_a_refused_login_is_reported(site: Site, recipe: Recipe) -> None:
    site.variables["REDLOCK_SERVERS"] = URL.replace("://", "://nobody:wrong@") + "?timeout=5s"
    site.start(*recipe.build(site, Schedule()))
    wait_for_error(site, "WRONGPASS")
    assert events(site) == []


@every_recipe
def test_a_server_that_stays_down_is_reported(site: Site, recipe: Recipe, ports: list[int]) -> None:
    site.variables["REDLOCK_SERVERS"] = f"redis://127.0.0.1:{ports[0]}"
    site.start(*recipe.build(site, Schedule(every_s=4)))
    wait_for_error(site, 'no quorum for "report"')
    assert events(site) == []


@every_recipe
def test_a_lock_that_is_lost_during_the_job_is_reported(site: Site, recipe: Recipe) -> None:
    working(site, [site.start(*recipe.build(site, Schedule()))])
    site.server.set("report", "another holder")
    wait_for_error(site, r"\blost\b")
