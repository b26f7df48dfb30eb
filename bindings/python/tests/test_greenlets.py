"""Locks in greenlets of gevent and eventlet: a greenlet that waits lets the others run."""

import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest
from conftest import NOWHERE, gunicorn, until

#: The same functions for both.
BEFORE = {
    "gevent": """
import gevent.monkey
gevent.monkey.patch_all()
import gevent
from gevent import spawn, killall as kill, Timeout
def join(greenlets):
    gevent.joinall(greenlets, raise_error=True)
    return [one.value for one in greenlets]
def in_thread(function):
    return gevent.get_hub().threadpool.apply(function)
""",
    "eventlet": """
import eventlet
eventlet.monkey_patch()
from eventlet import spawn, tpool, Timeout
def join(greenlets):
    return [one.wait() for one in greenlets]
def kill(greenlets):
    for one in greenlets:
        one.kill()
in_thread = tpool.execute
""",
}


@pytest.fixture(scope="session", params=["gevent", pytest.param("eventlet", marks=pytest.mark.thorough)])
def kind(request):
    return request.param


@pytest.fixture
def run(kind, place, name):
    def run(program):
        before = f"""{BEFORE[kind]}
import os, threading, time
from libredlock import *
urls, name, nowhere = os.environ["NODES"].split(","), {name!r}, {NOWHERE!r}
client = Client(urls, node_timeout=2)

def until(check):
    while not check():
        time.sleep(0.01)

def waiting_in(client):
    return len(client._calls.handle.waits)
"""
        # eventlet itself recommends others.
        command = [sys.executable, "-W", "ignore", "-c", before + program]
        done = subprocess.run(command, capture_output=True, text=True, timeout=300, **place)
        assert done.stderr == ""
        return done.stdout

    return run


def test_greenlets_that_share_a_lock_take_turns_while_others_run(run):
    program = """
inside, most, turns, ticks, shared = 0, 0, 0, 0, client.lock(name, ttl=30)

def work(lock):
    global inside, most, turns
    for _ in range(5):
        with lock:
            inside += 1
            most = max(most, inside)
            time.sleep(0.01)
            lock.ensure_held()
            inside -= 1
            turns += 1

def tick():
    global ticks
    while True:
        time.sleep(0.01)
        ticks += 1

ticking = spawn(tick)
join([spawn(work, lock) for _ in range(10) for lock in (shared, client.lock(name, ttl=30))])
kill([ticking])
print(most, turns, ticks > 5)
"""
    assert run(program) == "1 100 True\n"


def test_the_main_thread_is_known_without_the_thread_ids_of_linux(run):
    program = """
from libredlock import _green
threading.get_native_id = lambda: -1
print(join([spawn(lambda: _green.current() is not None)]), in_thread(_green.current))
"""
    assert run(program) == "[True] None\n"


def test_a_greenlet_that_is_killed_while_it_waits_leaves_no_key(run):
    program = """
with client.lock(name, ttl=30):
    waiting = [spawn(client.lock(name, ttl=30).acquire) for _ in range(20)]
    until(lambda: waiting_in(client) == 20)
    kill(waiting)
    with Timeout(0.1, False):
        client.lock(name, ttl=30).acquire()
    print(client.lock(name, ttl=30).acquire(timeout=0.1))
while client.inspect(name).held:
    time.sleep(0.01)
"""
    assert run(program) == "False\n"


def test_force_unlock_counts_in_a_greenlet(run):
    program = """
lock = client.lock(name, ttl=30)
lock.acquire()
lock.detach()
print(client.force_unlock(name), client.force_unlock(name))
"""
    assert run(program) == "1 0\n"


def test_every_call_works_in_a_greenlet(run):
    program = """
client.wait_ready(20)
unreachable = Client(nowhere)
for call in (lambda: unreachable.inspect(name), lambda: unreachable.wait_ready(0.1)):
    try:
        call()
    except NoQuorumError as error:
        print("refused" in str(error))
with client.lock(name, ttl=3, auto_extend=True, fence=True) as lock:
    until(lambda: client.stats()["extended"] >= 2)
    lock.extend(30)
    client.extend(name, lock.token, 40)
    print(lock.lost.is_set(), lock.wait_lost(0.1), lock.remaining > 20, client.inspect(name).token == lock.token)
with client.rlock(name, ttl=30) as lock:
    with lock:
        print(join([spawn(lock.acquire, blocking=False)]))
try:
    with client.lock(name, ttl=30) as lock:
        threading.Timer(0.2, client.unlock, [name, lock.token]).start()
        print(lock.lost.wait(120))
except LockLostError:
    print("lost")
print(in_thread(client.lock(name, ttl=30).acquire))
client.close(release=True)
try:
    client.lock(name, ttl=30).acquire()
except ClosedError:
    print("closed")
"""
    assert run(program) == "True\nTrue\nFalse False True True\n[False]\nTrue\nlost\nTrue\nclosed\n"


def test_greenlets_lead_one_after_the_other(run):
    program = """
told = []

def work(term):
    told.append("works")
    return not term.stop.wait(0.1)

leaders = [spawn(client.lead, name, work, ttl=30, on_change=told.append) for _ in range(3)]
print(join(leaders), told == [True, "works", False] * 3)
"""
    assert run(program) == "[True, True, True] True\n"


def test_a_process_that_leads_or_waits_for_its_turn_sleeps(run):
    program = """
import resource

def wake_ups():
    return resource.getrusage(resource.RUSAGE_SELF).ru_nvcsw

def work(term):
    time.sleep(0.5)
    before = wake_ups()
    time.sleep(4)
    print(wake_ups() - before)

leaders = [spawn(client.lead, name, work, ttl=60) for _ in range(2)]
join(leaders[:1])
kill(leaders[1:])
"""
    # A look at the lock every 20 ms would be 200.
    assert int(run(program)) < 60


def test_closing_ends_the_waits_of_greenlets(run):
    program = """
lock = client.lock(name, ttl=30)
lock.acquire()

def wait():
    try:
        client.lock(name, ttl=30).acquire()
    except ClosedError:
        print("closed")

waiting = spawn(wait)
until(lambda: waiting_in(client))
client.close()
join([waiting])
"""
    assert run(program) == "closed\n"


def test_a_close_that_releases_waits_for_the_block_of_a_greenlet(run):
    program = """
other, stop = Client(urls, node_timeout=2), threading.Event()

def work():
    try:
        with client.lock(name, ttl=600) as lock:
            print(lock.lost.wait(120), other.inspect(name).held)
    except ClosedError:
        print(other.inspect(name).held)

working = spawn(work)
until(lambda: client._calls.handle.blocks)
standby = spawn(other.lead, name, print, stop=stop)
until(lambda: waiting_in(other))
stop.set()
join([standby])
client.close(release=True)
join([working])
"""
    assert run(program) == "True True\nFalse\n"


def test_a_close_tells_the_watcher_of_a_lease_while_a_block_runs(run):
    program = """
lock = client.lock(name, ttl=600, auto_extend=True)
lock.acquire()

def watch():
    try:
        print(lock.lost.wait(20))
    except ClosedError:
        print("told")

try:
    with client.lock(name + "/block"):
        watching = spawn(watch)
        until(lambda: lock._mine().ends)
        client.close()
        join([watching])
        watch()
except ClosedError:
    print("closed")
"""
    assert run(program) == "told\ntold\nclosed\n"


def test_the_loop_of_gevent_ends_although_a_client_exists(run, kind):
    if kind == "gevent":
        assert run("client.lock(name, ttl=30).acquire(); print(gevent.wait())") == "True\n"


def test_the_loop_keeps_no_client_that_the_program_has_forgotten(run):
    program = """
client.lock(name, ttl=30).acquire()
import gc
before = len(os.listdir("/proc/self/fd"))
for _ in range(20):
    Client(urls).inspect(name)
gc.collect()
while len(os.listdir("/proc/self/fd")) > before:
    time.sleep(0.01)
"""
    assert run(program) == ""


def test_a_child_of_a_greenlet_has_operations_of_its_own(run):
    program = """
with client.lock(name, ttl=30) as lock:
    child = os.fork()
    if child == 0:
        print(client.lock(name, ttl=30).acquire(timeout=0.1), flush=True)
        os._exit(0)
    os.waitpid(child, 0)
    lock.extend(30)
    print(lock.locked())
"""
    assert run(program) == "False\nTrue\n"


def test_a_handler_of_the_log_may_wait(run):
    program = """
import logging

class Slow(logging.Handler):
    def emit(self, record):
        time.sleep(0.1)
        levels.append(record.levelname)

levels = []
log = logging.getLogger("libredlock")
log.addHandler(Slow())
log.setLevel("INFO")
with client.lock(name, ttl=30):
    waiting = [spawn(client.lock([name, f"{name}-{other}"], ttl=30).acquire) for other in ("a", "b")]
    until(lambda: len(levels) >= 2)
    print(levels, waiting_in(client))
    kill(waiting)
"""
    assert run(program) == "['INFO', 'INFO'] 2\n"


#: The signal arrives while all greenlets wait, so that its handler runs in the hub.
CLOSING_HANDLER = """
import greenlet, signal

def close(*_):
    if greenlet.getcurrent() is hub:
        signal.setitimer(signal.ITIMER_REAL, 0)
        client.close(release=True)

def signal_soon():
    signal.setitimer(signal.ITIMER_REAL, 0.03, 0.03)

[hub] = join([spawn(lambda: greenlet.getcurrent().parent)])
signal.signal(signal.SIGALRM, close)
"""


def test_a_signal_handler_in_the_hub_stops_a_leader(run):
    program = """
def schedule(term):
    signal_soon()
    term.stop.wait()

try:
    client.lead(name, schedule, ttl=600)
except ClosedError:
    with Client(urls, node_timeout=2).lock(name, wait=20):
        print("free")
"""
    assert run(CLOSING_HANDLER + program) == "free\n"


def test_a_block_stays_extended_after_a_close_in_the_hub(run):
    program = """
try:
    with client.lock(name, ttl=2) as lock:
        signal_soon()
        until(lock.lost.is_set)
        time.sleep(2.5)
        print(Client(urls).inspect(name).held)
except ClosedError:
    print("closed")
"""
    assert run(CLOSING_HANDLER + program) == "True\nclosed\n"


APPLICATION = """
import os, time
from pathlib import Path
from libredlock import Client
client = Client(os.environ["NODES"].split(","), node_timeout=2)
lock = client.lock({name!r}, ttl=60, auto_extend=True)

def application(environ, start_response):
    if environ["PATH_INFO"] == "/work":
        with lock:
            Path("begun").touch()
            while not Path("end").exists():
                time.sleep(0.01)
    start_response("200 OK", [])
    return [b"done"]
"""


@pytest.mark.parametrize("preload", [[], ["--preload"]])
def test_gunicorn_serves_other_requests_while_some_wait(python, kind, place, name, preload):
    (place["cwd"] / "served.py").write_text(APPLICATION.format(name=name))
    with gunicorn(python, place, "-k", kind, *preload) as get:
        with ThreadPoolExecutor(4) as pool:
            working = [pool.submit(get, "/work") for _ in range(3)]
            until((place["cwd"] / "begun").exists)
            assert get("/") == b"done" and not any(one.done() for one in working)
            (place["cwd"] / "end").touch()
            assert [one.result() for one in working] == [b"done"] * 3


TASKS = """
import os, time
from celery import Celery
from libredlock import Client
nodes = os.environ["NODES"].split(",")
app = Celery("tasks", broker=nodes[0] + "/1", backend=nodes[0] + "/1")
# The worker of another test may run, or end, at the same time.
app.conf.task_default_queue = {name!r}
client = Client(nodes, node_timeout=2)

@app.task
def work(number):
    with client.lock({name!r}, ttl=30):
        time.sleep(0.05)
    return number
"""


def test_celery_runs_tasks_that_wait_for_each_other(python, kind, place, name):
    (place["cwd"] / "tasks.py").write_text(TASKS.format(name=name))
    command = [python, "-m", "celery", "-A", "tasks", "worker", "-P", kind, "-c", "5", "--loglevel", "ERROR"]
    worker = subprocess.Popen(command, stdout=subprocess.DEVNULL, **place)
    program = "import tasks; print(sum(one.get(timeout=200) for one in [tasks.work.delay(n) for n in range(10)]))"
    try:
        sent = subprocess.run([python, "-c", program], capture_output=True, text=True, timeout=300, **place)
        assert sent.stdout == "45\n", sent.stderr
    finally:
        worker.terminate()
        worker.wait(120)
