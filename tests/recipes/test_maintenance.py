"""Follows the manual's steps for failovers and restarts, with their variables and commands as they are printed."""

import re
import signal
import sys

from conftest import ROOT, Server, Site

PAGE = "".join((ROOT / "docs" / page).read_text() for page in ("production.md", "sentinel.md"))
SETTINGS = "appendonly yes\nappendfsync always\nmaxmemory-policy noeviction\n"
NAMES = ("job", "leader")
#: Takes the lock with this name, and works until the file `finish` exists.
APPLICATION = """
import os, sys
from libredlock import Client

name, copy = sys.argv[1:]

def work(stop):
    os.write(1, f"{name} {copy} begins\\n".encode())
    while not os.path.exists("finish"):
        assert not stop.wait(0.1), "told to stop"
    os.write(1, f"{name} {copy} ends\\n".encode())

if name == "leader":
    Client().lead(name, lambda term: work(term.stop))
else:
    with Client().lock(name) as lock:
        work(lock.lost)
"""
#: Takes the lock with this name, and ends with the default close when the file `finish` exists.
SCRIPT = """
import os, sys, time
from libredlock import Client

client = Client()
with client.lock(sys.argv[1]):
    while not os.path.exists("finish"):
        time.sleep(0.1)
client.close()
"""


def scripts(heading: str) -> list[str]:
    return re.findall(r"```sh\n(.*?)```", PAGE.split(f"# {heading}\n")[1].split("\n##")[0], re.DOTALL)


def start_servers(site: Site, ports: list[int]) -> tuple[Server, list[Server]]:
    """Starts a master, two replicas and three Sentinels, and names them in the site's variables."""
    master = Server(site, ports[0], SETTINGS)
    replicas = [Server(site, port, f"{SETTINGS}replicaof 127.0.0.1 {master.port}") for port in ports[1:3]]
    site.wait_for(lambda: all(replica.is_linked() for replica in replicas))
    monitor = f"sentinel monitor main 127.0.0.1 {master.port} 2\nsentinel down-after-milliseconds main 5000"
    sentinels = [Server(site, port, monitor, "--sentinel") for port in ports[3:]]
    site.wait_for(lambda: all(sentinel.info().get("master0", {}).get("sentinels") == 3 for sentinel in sentinels))
    hosts = ",".join(f"127.0.0.1:{sentinel.port}" for sentinel in sentinels)
    site.variables.update(REDLOCK_SERVERS="", REDIS_URL=f"redis+sentinel://{hosts}/main", MASTER=master.url, SENTINEL=sentinels[0].url)
    return master, replicas


def test_the_page_on_failovers_explains_the_variables_of_the_checklist() -> None:
    [recipe] = scripts("If the server has replicas")
    variables = re.findall(r"REDLOCK_\w+=\w+", recipe)
    assert variables and all(f"`{variable}`" in (ROOT / "docs" / "failover.md").read_text() for variable in variables)


def test_a_job_and_a_leader_keep_their_locks_while_all_servers_restart(ports: list[int], site: Site) -> None:
    [recipe], [fail_over, unpause, move_clients] = scripts("If the server has replicas"), scripts("A planned failover")
    ttl_ms = 1000 * int(site.run("sh", "-ec", recipe + 'echo "${REDLOCK_TTL%s}"'))
    old, replicas = start_servers(site, ports)
    site.write("app.py", APPLICATION)
    application = ("sh", "-ec", recipe + 'exec "$@"', "sh", sys.executable, "app.py")
    holders = [site.start(*application, name, "1") for name in NAMES]
    site.wait_for(lambda: len(site.lines()) == 2)
    rivals = [site.start(*application, name, "2") for name in NAMES]
    tokens = old.client.mget(NAMES)

    for replica in replicas:
        replica.restart()
    # The worst moment: the extensions are about to be sent to the paused master.
    site.wait_for(lambda: min(map(old.client.pttl, NAMES)) < ttl_ms * 2 / 3 + 1500)
    assert re.fullmatch(r"OK\nOK\n[1-9]\d*\n", site.run("sh", "-ec", fail_over + move_clients))
    site.wait_for(lambda: old.info().get("role") == "slave")
    assert site.run("sh", "-ec", unpause) == "OK\n"
    old.restart()

    [new] = [replica for replica in replicas if replica.info().get("role") == "master"]
    site.wait_for(lambda: min(map(new.client.pttl, NAMES)) > ttl_ms * 0.7)
    assert new.client.mget(NAMES) == tokens
    site.write("finish", "")
    for process in holders + rivals:
        site.join(process)
    for name in NAMES:
        steps = [line.removeprefix(name) for line in site.lines() if line.startswith(name)]
        assert steps == [" 1 begins", " 1 ends", " 2 begins", " 2 ends"]


def test_scripts_that_end_during_the_pause_leave_no_lock(ports: list[int], site: Site) -> None:
    [recipe], [fail_over, _, move_clients] = scripts("If the server has replicas"), scripts("A planned failover")
    old, replicas = start_servers(site, ports)
    site.write("script.py", SCRIPT)
    names = [f"report/{number}" for number in range(3)]
    jobs = [site.start("sh", "-ec", recipe + 'exec "$@"', "sh", sys.executable, "script.py", name) for name in names]
    site.wait_for(lambda: all(replica.client.exists(*names) == len(names) for replica in replicas))

    site.run("sh", "-ec", fail_over + move_clients)
    site.write("finish", "")
    for job in jobs:
        site.join(job)
    [new] = [replica for replica in replicas if replica.info().get("role") == "master"]
    assert (new.client.exists(*names), old.client.exists(*names)) == (0, len(names))


def test_a_job_keeps_its_lock_while_a_single_server_without_persistence_restarts(ports: list[int], site: Site) -> None:
    [shut_down] = re.findall(r"stop\s+the\s+server\s+with\s+`redis-cli (.*?)`", (ROOT / "docs" / "operating.md").read_text())
    server = Server(site, ports[0], 'save ""')
    site.variables.update(REDLOCK_SERVERS="", REDIS_URL=server.url, REDLOCK_TTL="90s")
    site.write("app.py", APPLICATION)
    holder = site.start(sys.executable, "app.py", "job", "1")
    site.wait_for(lambda: len(site.lines()) == 1)
    token = server.client.get("job")

    # While the holder is stopped, it cannot set its key again.
    holder.send_signal(signal.SIGSTOP)
    site.run("redis-cli", "-u", server.url, *shut_down.split())
    server.start_again()
    site.wait_for(lambda: server.info().get("loading") == 0)
    (site.directory / str(server.port) / "dump.rdb").unlink()
    assert server.client.get("job") == token

    rival = site.start(sys.executable, "app.py", "job", "2")
    site.wait_for(lambda: server.client.exists("job:redlock-queue") == 1)
    holder.send_signal(signal.SIGCONT)
    site.write("finish", "")
    site.join(holder)
    site.join(rival)
    assert site.lines() == ["job 1 begins", "job 1 ends", "job 2 begins", "job 2 ends"]
