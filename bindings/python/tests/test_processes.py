"""Locks between processes started with every method of multiprocessing."""

import copy
import gc
import multiprocessing
import os
import signal
import subprocess
import sys
import threading

import pytest
from conftest import NOWHERE, queued, until

from libredlock import AsyncClient, Client, ConfigError, ForkedError

_inherited = []


def count(urls, name, path):
    """Reads, increments and writes a counter; loses updates unless the lock works."""
    with Client(urls, node_timeout=2) as client:
        for _ in range(20):
            with client.lock(name, ttl=30):
                with open(path) as file:
                    value = int(file.read())
                with open(path, "w") as file:
                    file.write(str(value + 1))


def use_what_is_inherited(queue):
    client, lock = _inherited
    try:
        lock.release()
    except ForkedError:
        queue.put(client.lock(lock.name, ttl=30).acquire(blocking=False))


@pytest.mark.parametrize("method", ["fork", "forkserver", "spawn"])
def test_processes_exclude_each_other(urls, name, tmp_path, method):
    path = tmp_path / "count"
    path.write_text("0")
    context = multiprocessing.get_context(method)
    children = [context.Process(target=count, args=(urls, name, str(path))) for _ in range(3)]
    for child in children:
        child.start()
    for child in children:
        child.join(120)
    assert [child.exitcode for child in children] == [0, 0, 0]
    assert path.read_text() == "60"


def test_a_forked_child_has_connections_of_its_own_and_leaves_the_lock_alone(client, name):
    lock = client.lock(name, ttl=30)
    lock.acquire()
    pid = os.fork()
    if pid == 0:
        code = 1
        try:
            try:
                lock.ensure_held()
            except ForkedError:
                # The first use creates a new handle.
                code = 0 if not client.lock(name, ttl=5).acquire(blocking=False) else 2
            del lock
            gc.collect()
        finally:
            os._exit(code)
    assert os.waitpid(pid, 0)[1] == 0
    assert client.inspect(name).held
    lock.release()


def test_a_forked_child_cannot_release_its_parents_lock(client, name):
    context = multiprocessing.get_context("fork")
    queue = context.Queue()
    with client.lock(name, ttl=30) as lock:
        _inherited[:] = [client, lock]
        child = context.Process(target=use_what_is_inherited, args=(queue,))
        child.start()
        assert queue.get(timeout=120) is False
        child.join(120)
        assert child.exitcode == 0 and client.inspect(name).held
    _inherited.clear()


def in_child(check):
    """Runs a function in a forked child. Returns the exit status: the result of the function, or a signal."""
    pid = os.fork()
    if pid == 0:
        signal.alarm(120)
        status = 99
        try:
            status = int(check())
        finally:
            os._exit(status)
    return os.waitpid(pid, 0)[1]


def test_a_child_that_cannot_read_the_key_file_gets_an_error_at_each_use(tmp_path):
    key, certificate = tmp_path / "key.pem", tmp_path / "certificate.pem"
    command = "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=test".split()
    subprocess.run([*command, "-keyout", key, "-out", certificate], check=True, capture_output=True)
    client = Client([NOWHERE.replace("redis:", "rediss:")], tls_cert_file=certificate, tls_key_file=key)
    key.unlink()

    def check():
        for _ in range(3):
            with pytest.raises(ConfigError, match="tls_key_file"):
                client.lock("x", ttl=1).acquire(timeout=0)
        return 0

    assert in_child(check) == 0


def test_a_child_uses_a_lock_that_a_thread_of_the_parent_waits_for(urls, client, name):
    with Client(urls) as other:
        lock = other.lock(name, ttl=60)
        thread = threading.Thread(target=lock.acquire)
        with client.lock(name, ttl=60):
            thread.start()
            until(lambda: queued(urls, name))
            assert in_child(lambda: lock.acquire(blocking=False)) == 0
        thread.join(120)
        lock.release()


def test_a_child_does_not_wait_for_threads_of_its_parent_that_use_an_rlock(client, name):
    lock, held, end = client.rlock(name, ttl=60), threading.Event(), threading.Event()

    def hold():
        with lock:
            held.set()
            end.wait(120)

    thread = threading.Thread(target=hold)
    thread.start()
    assert held.wait(120)
    threading.Timer(0.5, end.set).start()
    assert in_child(lambda: not lock.acquire(timeout=15)) == 0
    thread.join(120)


def test_a_child_does_not_have_the_rlock_in_whose_block_it_began(client, name):
    lock = client.rlock(name, ttl=60)

    def check():
        with pytest.raises(ForkedError):
            lock.release()
        return lock.acquire(blocking=False)

    with lock:
        assert in_child(check) == 0
        assert client.inspect(name).held


def test_locks_are_not_sent_to_other_processes(urls, client, name):
    import pickle

    for thing in (client.lock(name, ttl=1), client.rlock(name, ttl=1), AsyncClient(urls).lock(name)):
        with pytest.raises(TypeError, match="cannot be pickled"):
            pickle.dumps(thing)
    # A copy would have a count of its own.
    with pytest.raises(TypeError, match="cannot be pickled"):
        copy.copy(client.rlock(name, ttl=1))


@pytest.mark.parametrize("order", ["client, lock", "lock, client"])
def test_a_program_may_end_with_locks_held_and_in_any_order(urls, name, order):
    program = f"""
from libredlock import Client
client = Client({urls!r}, node_timeout=2)
lock = client.lock({name!r}, ttl=30, auto_extend=True)
lock.acquire()
del {order}
import gc; gc.collect()
kept = Client({urls!r}, node_timeout=2)
held = kept.lock({name!r} + "b", ttl=30, auto_extend=True)
held.acquire()
print("end", flush=True)
"""
    run = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, timeout=300, env=dict(os.environ))
    assert (run.returncode, run.stdout) == (0, "end\n")
    assert run.stderr.count("\n") == 1 and f"the lock {name!r} is held" in run.stderr


def test_a_label_names_the_process_that_works(urls, name):
    with Client(urls, node_timeout=2, label=f"web-3:{os.getpid()}") as client:
        assert client.lock(f"{name}-parent", ttl=30).acquire()
        pid = os.fork()
        if pid == 0:
            client.lock(name, ttl=30).acquire()
            os._exit(0)
        os.waitpid(pid, 0)
        assert client.inspect(name).holder == f"web-3:{pid}"
        assert client.inspect(f"{name}-parent").holder == f"web-3:{os.getpid()}"
