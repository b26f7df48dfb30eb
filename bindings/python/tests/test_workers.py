"""One client as a global variable of an application that runs in several processes with several threads each."""

import os
import signal
import socket
import subprocess
import tarfile
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from conftest import CACHE, alone, environment, gunicorn, pip, until

#: Adds 1 to a number in a file; without the lock, additions are lost.
COUNT = """
import os, time
from libredlock import Client
nodes = os.environ["NODES"].split(",")
client = Client(nodes, node_timeout=2)
lock = client.lock({name!r}, ttl=60, auto_extend=True)

def count():
    with lock:
        with open("number") as file:
            number = int(file.read())
        time.sleep(0.005)
        with open("number", "w") as file:
            file.write(str(number + 1))
    return str(os.getpid())
"""
SERVED = """
def application(environ, start_response):
    start_response("200 OK", [])
    return [count().encode()]
"""
TASKS = """
from celery import Celery
from celery.exceptions import SoftTimeLimitExceeded
app = Celery("tasks", broker=nodes[0] + "/2", backend=nodes[0] + "/2")
add = app.task(count, name="add")

@app.task(soft_time_limit=1)
def wait():
    try:
        count()
    except SoftTimeLimitExceeded:
        return "too late"

@app.task(soft_time_limit=1)
def work():
    with lock:
        time.sleep(300)
"""


@pytest.mark.parametrize("preload", [[], ["--preload"]])
def test_requests_to_workers_with_threads_take_turns(python, place, name, preload):
    (place["cwd"] / "served.py").write_text(COUNT.format(name=name) + SERVED)
    (place["cwd"] / "number").write_text("0")
    with gunicorn(python, place, "-k", "gthread", "-w", "2", "--threads", "4", *preload) as get:
        pids = []

        def have_both_served():
            # The second worker may start later, and the kernel decides which one gets a request.
            with ThreadPoolExecutor(8) as pool:
                pids.extend(pool.map(get, ["/"] * 40))
            return len(set(pids)) == 2

        until(have_both_served)
        assert (place["cwd"] / "number").read_text() == str(len(pids))


def test_tasks_in_several_processes_take_turns_and_end_in_time(python, place, name):
    (place["cwd"] / "tasks.py").write_text(COUNT.format(name=name) + TASKS)
    (place["cwd"] / "number").write_text("0")
    command = [python, "-m", "celery", "-A", "tasks", "worker", "-c", "3", "--loglevel", "CRITICAL"]
    worker = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, **place)
    program = """
import tasks
print(len(set(one.get(timeout=200) for one in [tasks.add.delay() for _ in range(20)])) > 1, open("number").read())
with tasks.lock:
    print(tasks.wait.delay().get(timeout=200))
try:
    tasks.work.delay().get(timeout=200)
except tasks.SoftTimeLimitExceeded:
    print(tasks.lock.acquire(timeout=30))
"""
    try:
        done = subprocess.run([python, "-c", program], capture_output=True, text=True, timeout=300, **place)
        assert done.stdout == "True 20\ntoo late\nTrue\n", done.stderr
    finally:
        worker.terminate()
        worker.wait(120)


PRELOADED = """
import os, threading
from libredlock import Client
client = Client(os.environ["NODES"].split(",")[0], credential_provider=lambda: ("default", "unused"))
client.lock({name!r}, ttl=0.5).acquire(timeout=0)
with client.lock({name!r}):
    pass
in_master = threading.active_count()

def application(environ, start_response):
    start_response("200 OK", [])
    with client.lock({name!r}):
        ours = sorted(one.name for one in threading.enumerate() if one.name.startswith("redlock-"))
        return [f"{{os.getpid()}} {{in_master}} {{ours}}".encode()]
"""


@pytest.fixture
def uwsgi():
    """uWSGI as an extension module, from its makers' sources. The usual build needs libpython, which not every Python has."""
    sources = CACHE / "uwsgi-sources"
    with alone("uwsgi-sources"):
        if not sources.exists():
            pip("download", "--no-deps", "--dest", str(sources), "uwsgi")
            with tarfile.open(next(sources.glob("*.tar.gz"))) as archive:
                archive.extractall(sources)
        (script,) = sources.glob("*/setup.pyuwsgi.py")
        script.copy(script.with_name("setup.py"))
    return Path(environment("uwsgi", str(script.parent))).with_name("pyuwsgi")


@pytest.mark.thorough
def test_the_master_of_uwsgi_keeps_no_thread_and_each_worker_starts_its_own(uwsgi, place, name):
    (place["cwd"] / "served.py").write_text(PRELOADED.format(name=name))
    with socket.create_server(("127.0.0.1", 0)) as listener:
        fd, port = listener.fileno(), listener.getsockname()[1]
        command = [uwsgi, "--master", "--die-on-term", "--http-socket", f"fd://{fd}", "--module", "served"]
        master = subprocess.Popen(command, pass_fds=[fd], **place)

        def worker():
            pid, rest = urllib.request.urlopen(f"http://127.0.0.1:{port}/", timeout=60).read().decode().split(" ", 1)
            assert rest == "1 ['redlock-credentials', 'redlock-watch']"
            return int(pid)

        try:
            first = worker()
            os.kill(first, signal.SIGKILL)
            until(lambda: not Path(f"/proc/{first}").exists())
            assert worker() != first
        finally:
            master.terminate()
            master.wait(120)
