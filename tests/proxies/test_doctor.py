"""What the doctor sees of the servers behind a proxy."""

from __future__ import annotations

import pytest

from conftest import Deployment
from programs import Programs


# 1 stands for the warning that these servers keep no data on disk.
@pytest.mark.parametrize(("password", "status"), [("", 78), ("inner", 1)], ids=["reachable", "hidden"])
def test_the_doctor_checks_the_members_behind_envoy_if_it_can(programs: Programs, password: str, status: int) -> None:
    masters = programs.cluster()
    masters[1].ask("CONFIG", "SET", "maxmemory", "100mb", "maxmemory-policy", "allkeys-lru")
    for master in masters:
        master.ask("CONFIG", "SET", "requirepass", password)

    done = Deployment("envoy_cluster", programs.envoy(masters, password=password)).redlock("doctor")
    assert done.returncode == status, done.stdout + done.stderr
    assert (f":{masters[1].port}: evicts keys" in done.stdout) == (status == 78), done.stdout
