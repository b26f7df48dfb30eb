"""Holds every language's leader to the section "What the recipes do" in docs/leader-election.md."""

import signal
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

import pytest

from election import NAME, Candidate, Election, election_of
from recipes import Recipe, selected

#: What counts as "at once" on a busy machine.
AT_ONCE_S = 10
#: A test can wait for this TTL to pass, and a term still survives a stall of two seconds.
SHORT_TTL_S = 6
#: No test waits this long, so an expiry cannot pass for a release.
LONG_TTL_S = 600
#: Two candidates need far fewer, even with the commands inside scripts. One that spins sends thousands.
MAX_COMMANDS_PER_S = 200


def leader_is_stopped(election: Election, ttl_s: int, rest_of_job_s: int) -> None:
    election.busy.touch()
    leader, standby = election.start_two(ttl_s)
    token = election.server.get(NAME)
    leader.stop()
    if not election.recipe.cancels_job:
        election.run_for(rest_of_job_s)
        assert not leader.has_ended()
        assert election.server.get(NAME) == token
        election.busy.unlink()
    election.wait_until("the standby takes over", lambda: standby in election.jobs(), AT_ONCE_S)
    assert election.jobs().count(leader) == 1
    check_clean_exit(election, leader)


def standby_is_stopped(election: Election) -> None:
    leader, standby = election.start_two(LONG_TTL_S)
    standby.stop()
    check_clean_exit(election, standby)
    election.wait_for_jobs(1, leader)
    assert standby not in election.jobs()


def jobs_fail(election: Election) -> None:
    candidates = election.start_two(LONG_TTL_S)
    election.expect("failed job")
    election.outage.touch()
    election.wait_until("the error is logged", lambda: "no database" in candidates[0].log.read_text())
    election.run_for(3)
    election.outage.unlink()
    check_both_can_lead(election)


def login_is_refused(election: Election) -> None:
    election.expect("refused login", "lost term")
    candidates = election.start_two(SHORT_TTL_S)
    election.allow_login(False)
    election.run_for(SHORT_TTL_S + 1)
    election.wait_until("both log the refusal", lambda: all("WRONGPASS" in one.log.read_text() for one in candidates))
    election.allow_login(True)
    check_both_can_lead(election)


def leader_is_cut_off(election: Election) -> None:
    election.expect("lost term")
    leader, standby = election.start_two(SHORT_TTL_S)
    with election.cut_off(leader):
        election.wait_for_jobs(3, standby)
        jobs = election.jobs()
        assert leader not in jobs[jobs.index(standby) :]
    check_both_can_lead(election)


def ttl_is_set(election: Election, ttl_s: int) -> None:
    # With a short TTL, a stall of the machine can end a term.
    election.expect("lost term")
    begun = time.monotonic()
    candidates = election.start_two(ttl_s)
    election.wait_until("the lock has most of its TTL", lambda: election.server.pttl(NAME) > ttl_s * 1000 * 2 / 3)
    for _ in range(4):
        assert election.server.pttl(NAME) <= ttl_s * 1000
        election.wait_for_jobs(1, *candidates)
    assert election.server.info("stats")["total_commands_processed"] < MAX_COMMANDS_PER_S * (time.monotonic() - begun)


def check_clean_exit(election: Election, candidate: Candidate) -> None:
    election.wait_until("the stopped process ends", candidate.has_ended, AT_ONCE_S)
    # Ruby and the CLI report the signal in their status after they have cleaned up.
    assert candidate.process.returncode in (0, -signal.SIGTERM, 128 + signal.SIGTERM)
    for complaint in "left the election", "cannot lead", "not leading", "has failed":
        assert complaint not in candidate.log.read_text()


def check_both_can_lead(election: Election) -> None:
    """Jobs run again, and neither process has dropped out of the election."""
    election.wait_for_jobs(2, *election.candidates)
    leader = election.jobs()[-1]
    [standby] = [one for one in election.candidates if one is not leader]
    leader.stop()
    election.wait_for_jobs(1, standby)


EVENTS: dict[str, Callable[[Election], None]] = {
    "sigterm_during_a_job": partial(leader_is_stopped, ttl_s=LONG_TTL_S, rest_of_job_s=2),
    "sigterm_during_a_job_that_outlasts_the_ttl": partial(leader_is_stopped, ttl_s=SHORT_TTL_S, rest_of_job_s=SHORT_TTL_S + 2),
    "sigterm_to_a_standby": standby_is_stopped,
    "jobs_fail_for_three_seconds": jobs_fail,
    "the_login_is_refused_for_longer_than_the_ttl": login_is_refused,
    "the_leader_is_cut_off": leader_is_cut_off,
    "the_ttl_is_3s": partial(ttl_is_set, ttl_s=3),
    "the_ttl_is_90s": partial(ttl_is_set, ttl_s=90),
}


@pytest.mark.parametrize("event", EVENTS)
@pytest.mark.parametrize("recipe", selected(), ids=lambda recipe: recipe.language)
def test_a_recipe_does_what_the_manual_says(recipe: Recipe, event: str, tmp_path: Path) -> None:
    with election_of(recipe, tmp_path) as election:
        EVENTS[event](election)


@pytest.mark.parametrize("recipe", [one for one in selected() if not one.cancels_job], ids=lambda recipe: recipe.language)
def test_a_job_that_fails_during_a_stop_is_logged_and_the_process_ends(recipe: Recipe, tmp_path: Path) -> None:
    with election_of(recipe, tmp_path) as election:
        election.expect("failed job")
        election.busy.touch()
        leader, _ = election.start_two(LONG_TTL_S)
        leader.stop()
        election.run_for(1)
        election.outage.touch()
        election.busy.unlink()
        election.wait_until("the stopped process ends", leader.has_ended, AT_ONCE_S)
        assert "no database" in leader.log.read_text()
