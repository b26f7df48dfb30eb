"""Takes every recipe for a scheduled job through the same events: a late copy, a crash, a deployment, and failures."""

import os
import signal
import sys
import time

import pytest

from conftest import URL, Site
from schedulers import RECIPES, Copy, Recipe, Schedule, adapted, apscheduler, crontab, first_block, name_of
from test_deployments import PYTHON_JOB, events, working

ONE_RUN = ["begins", "ends"]
TAKEN_OVER = ["begins", *ONE_RUN]
every_recipe = pytest.mark.parametrize("recipe", RECIPES, ids=name_of)


def state(site: Site) -> str:
    """Returns the state of the last run, as an inspection shows it."""
    program = "import libredlock; run = libredlock.Client().inspect('report').last_run; print(run and run.state)"
    return site.run(sys.executable, "-c", program).strip()


def complaints(site: Site) -> list[str]:
    """Go also mentions its waits, and APScheduler the ticks that fall into a run or a wait."""
    return [line for line in site.errors().splitlines() if "INFO redlock:" not in line and "number of running instances" not in line]


def kill(site: Site, copy: Copy) -> None:
    os.killpg(copy.pid, signal.SIGKILL)
    site.join(copy, -signal.SIGKILL)


def finish_job(site: Site, recipe: Recipe, *copies: Copy) -> None:
    """Lets the job finish, and these copies end."""
    site.write("finish", "")
    if recipe.is_daemon:
        site.wait_for(lambda: "ends" in events(site) and not site.server.exists("report"))
        time.sleep(2)  # Further ticks.
    for copy in copies:
        recipe.end(site, copy)


@every_recipe
def test_three_copies_run_the_job_once_although_one_starts_late(site: Site, recipe: Recipe) -> None:
    command = recipe.build(site, Schedule())
    finish_job(site, recipe, *recipe.start_pair(site, command))
    recipe.call(site, command)
    assert (events(site), state(site), complaints(site)) == (ONE_RUN, "done", [])


@every_recipe
def test_the_job_runs_again_in_the_next_interval(site: Site, recipe: Recipe) -> None:
    command = recipe.build(site, Schedule(every_s=4))
    site.write("finish", "")
    copy = site.start(*command)
    if not recipe.is_daemon:
        site.join(copy)
        time.sleep(4)
        site.join(site.start(*command))
    site.wait_for(lambda: events(site)[:4] == ONE_RUN * 2)


@every_recipe
def test_a_standby_takes_over_from_a_machine_that_is_killed(site: Site, recipe: Recipe) -> None:
    site.variables["REDLOCK_TTL"] = "5s"
    holder, standby = recipe.start_pair(site, recipe.build(site, Schedule()))
    kill(site, holder)
    site.wait_for(lambda: events(site) == ["begins", "begins"])
    finish_job(site, recipe, standby)
    assert (events(site), state(site)) == (TAKEN_OVER, "done")


@every_recipe
def test_a_rolling_deployment_neither_loses_nor_repeats_the_run(site: Site, recipe: Recipe) -> None:
    if recipe.handles_sigterm and not recipe.finishes_job:
        # No lock may have to expire.
        site.variables["REDLOCK_TTL"] = "10m"
    holder, standby = recipe.start_pair(site, recipe.build(site, Schedule()))
    recipe.terminate(site, standby)

    if recipe.finishes_job:
        # The job goes on until the grace period is over.
        token = site.server.get("report")
        holder.terminate()
        time.sleep(2)
        assert site.server.get("report") == token
        kill(site, holder)
    else:
        recipe.terminate(site, holder)
    assert events(site) == ["begins"]

    # A program that runs only once reports that its job was stopped.
    expected = [] if recipe.is_daemon else complaints(site)
    command = recipe.build(site, Schedule(fires=False))
    finish_job(site, recipe, *recipe.start_pair(site, command))
    recipe.call(site, command)
    assert (events(site), state(site), complaints(site)) == (TAKEN_OVER, "done", expected)


@every_recipe
def test_a_start_between_two_ticks_begins_no_run(site: Site, recipe: Recipe) -> None:
    recipe.call(site, recipe.build(site, Schedule(fires=False)))
    assert events(site) == []


@pytest.mark.parametrize("recipe", [recipe for recipe in RECIPES if recipe.finishes_job], ids=name_of)
def test_a_daemon_finishes_its_job_after_sigterm(site: Site, recipe: Recipe) -> None:
    holder, standby = recipe.start_pair(site, recipe.build(site, Schedule()))
    holder.terminate()
    time.sleep(2)
    site.write("finish", "")
    site.join(holder, recipe.status_after_sigterm)
    recipe.end(site, standby)
    assert (events(site), state(site)) == (ONE_RUN, "done")


@every_recipe
def test_a_refused_login_is_reported(site: Site, recipe: Recipe) -> None:
    site.variables["REDLOCK_SERVERS"] = URL.replace("://", "://nobody:wrong@") + "?timeout=5s"
    recipe.check_error(site, site.start(*recipe.build(site, Schedule())), "WRONGPASS")
    assert events(site) == []


@every_recipe
def test_a_server_that_stays_down_is_reported(site: Site, recipe: Recipe, ports: list[int]) -> None:
    site.variables["REDLOCK_SERVERS"] = f"redis://127.0.0.1:{ports[0]}"
    recipe.check_error(site, site.start(*recipe.build(site, Schedule(every_s=4))), 'no quorum for "report"')
    assert events(site) == []


@every_recipe
def test_a_lock_that_is_lost_during_the_job_is_reported(site: Site, recipe: Recipe) -> None:
    copy = working(site, [site.start(*recipe.build(site, Schedule()))])
    site.server.set("report", "another holder")
    # The daemons in Go and Node.js must stop their job by themselves.
    if recipe.finishes_job or not recipe.is_daemon:
        time.sleep(2)
        site.write("finish", "")
    recipe.check_error(site, copy, r"\blost\b")


def test_apscheduler_resumes_although_its_application_starts_slowly(site: Site) -> None:
    site.run(sys.executable, "-c", "import sys, libredlock; libredlock.Client().once('report', sys.exit, every=3600)")
    command = apscheduler(site, Schedule(fires=False))
    slow = {'"misfire_grace_time": 10': '"misfire_grace_time": 1', "    scheduler.start()": "    stopping.wait(2)\n    scheduler.start()"}
    site.write("app.py", adapted((site.directory / "app.py").read_text(), slow))
    working(site, [site.start(*command)])


def test_the_crontab_stops_a_job_that_hangs(site: Site) -> None:
    command = crontab(site, Schedule())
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
