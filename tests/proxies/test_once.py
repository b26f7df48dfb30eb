"""Scheduled jobs on every deployment."""

import json
from concurrent.futures import ThreadPoolExecutor, wait

import pytest
from libredlock import Client, RunFailedError

from conftest import Deployment
from programs import PATIENCE_S, wait_for

HOUR_S = 3600


def fail() -> None:
    raise OSError("the job has failed")


def test_a_standby_leaves_when_the_job_has_succeeded(client: Client, rival: Client, name: str) -> None:
    with ThreadPoolExecutor() as pool:
        standbys = []

        def job() -> str:
            standbys.append(pool.submit(rival.once, name, lambda: "again", every=HOUR_S, wait=PATIENCE_S))
            assert not wait(standbys, timeout=1).done
            return "ran"

        assert client.once(name, job, every=HOUR_S) == "ran"
        assert standbys[0].result() is None
    assert rival.once(name, lambda: "late", every=HOUR_S) is None


def test_a_stopped_job_is_resumed(client: Client, rival: Client, name: str) -> None:
    def stop() -> None:
        raise SystemExit

    assert rival.once(name, lambda: "early", every=HOUR_S, resume=True) is None
    with pytest.raises(SystemExit):
        client.once(name, stop, every=HOUR_S)
    assert rival.once(name, lambda: "resumed", every=HOUR_S, resume=True) == "resumed"


def test_a_job_whose_machine_has_died_is_taken_over(deployment: Deployment, client: Client, name: str) -> None:
    assert deployment.redlock("once", "--every=1h", "--ttl=4s", name, "--", "sh", "-c", "kill -KILL $PPID").returncode != 0
    last_run = client.inspect(name).last_run
    assert last_run and last_run.state in ("running", "lost")
    assert client.once(name, lambda: "again", every=HOUR_S, wait=PATIENCE_S) == "again"


def test_a_failure_is_reported_elsewhere_and_repeated_on_request(client: Client, rival: Client, name: str) -> None:
    with pytest.raises(OSError, match="the job has failed"):
        client.once(name, fail, every=HOUR_S)
    with pytest.raises(RunFailedError):
        rival.once(name, lambda: "again", every=HOUR_S)
    assert rival.once(name, lambda: "again", every=HOUR_S, retry_failed=True) == "again"


def test_the_next_interval_has_another_run(client: Client, rival: Client, name: str) -> None:
    assert client.once(name, lambda: True, every=4)
    wait_for(lambda: bool(rival.once(name, lambda: True, every=4)))


def test_the_cli_shows_the_last_run(deployment: Deployment, name: str) -> None:
    outputs = [deployment.redlock("once", "--every=1h", name, "echo", "ran") for _ in range(2)]
    assert [(done.returncode, done.stdout, done.stderr) for done in outputs] == [(0, "ran\n", ""), (0, "", "")]
    assert json.loads(deployment.redlock("status", "--json", name).stdout)["last_run"]["state"] == "done"
