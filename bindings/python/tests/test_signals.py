"""Signals that arrive while a program waits for a lock or uses it."""

import signal
import subprocess
import sys
import threading
import time

import pytest
from conftest import NOWHERE, queued, until

from libredlock import Client, LockLostError, NoQuorumError, Observer


def test_ctrl_c_ends_a_wait_and_leaves_nothing_behind(client, urls, name):
    # The shell ignores the signal for background processes, and their children inherit this.
    code = f"""
import signal
from libredlock import Client
signal.signal(signal.SIGINT, signal.default_int_handler)
client = Client({urls!r})
print("ready", flush=True)
client.lock({name!r}, ttl=30).acquire()
"""
    with client.lock(name, ttl=60) as held:
        waiter = subprocess.Popen([sys.executable, "-c", code], stdout=subprocess.PIPE, stderr=subprocess.PIPE)
        assert waiter.stdout.readline() == b"ready\n"
        until(lambda: queued(urls, name))
        waiter.send_signal(signal.SIGINT)
        _, said = waiter.communicate(timeout=300)
        assert b"KeyboardInterrupt" in said
        assert client.inspect(name).token == held.token
    assert not client.inspect(name).held


def test_a_signal_whose_handler_returns_does_not_end_a_wait(urls):
    before = signal.signal(signal.SIGALRM, lambda *_: None)
    signal.setitimer(signal.ITIMER_REAL, 0.05, 0.05)
    try:
        with pytest.raises(NoQuorumError):
            Client([NOWHERE]).wait_ready(0.3)
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)
        signal.signal(signal.SIGALRM, before)


def test_a_signal_ends_a_wait_while_other_threads_use_the_client(client, urls, name):
    class Stop(Exception):
        pass

    def stop(*_):
        raise Stop

    def work(number):
        while not end.is_set():
            with client.lock(f"{name}-{number}", ttl=60):
                pass

    end, before = threading.Event(), signal.signal(signal.SIGALRM, stop)
    threads = [threading.Thread(target=work, args=[number]) for number in range(3)]
    for thread in threads:
        thread.start()
    try:
        with Client(urls) as other, other.lock(name, ttl=600):
            for _ in range(10):
                begun = time.monotonic()
                with pytest.raises(Stop):
                    signal.setitimer(signal.ITIMER_REAL, 0.2)
                    client.lock(name, ttl=60).acquire(timeout=300)
                assert time.monotonic() - begun < 150
        assert not client.inspect(name).held
    finally:
        signal.signal(signal.SIGALRM, before)
        end.set()
        for thread in threads:
            thread.join()


def test_the_threads_of_the_package_leave_a_signal_to_sigwait(urls: list[str], name: str) -> None:
    program = f"""
import os, signal, time
from libredlock import Client, Credentials, _watch
client = Client({urls!r}, credential_provider=lambda: Credentials(username="default", password="any"))
with client.lock({name!r}, ttl=600):
    pass
# The watcher forgets a client without locks in its next round.
while _watch.watcher._watched:
    time.sleep(0.01)
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
os.kill(os.getpid(), signal.SIGTERM)
print(signal.sigwait([signal.SIGTERM]).name)
"""
    assert subprocess.check_output([sys.executable, "-c", program], text=True, timeout=300) == "SIGTERM\n"


def test_observers_and_log_handlers_run_with_the_usual_signals(
    urls: list[str], name: str, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    calls: dict[str, tuple[str, bool]] = {}

    def record(kind: str) -> None:
        calls[kind] = threading.current_thread().name, signal.SIGTERM in signal.pthread_sigmask(signal.SIG_BLOCK, [])

    class Recorder(Observer):
        def lost(self, name: str, why: str) -> None:
            record("observer")

    monkeypatch.setattr(caplog.handler, "emit", lambda entry: "lost" in entry.getMessage() and record("log"))
    with Client(urls, observer=Recorder()) as client, pytest.raises(LockLostError), client.lock(name, ttl=2, auto_extend=False):
        until(lambda: len(calls) == 2)
    assert set(calls.values()) == {("redlock-watch", False)}


@pytest.mark.parametrize("patch", ["import gevent.monkey; gevent.monkey.patch_all()", "import eventlet; eventlet.monkey_patch()"])
def test_a_watcher_that_is_a_greenlet_blocks_no_signal(patch: str) -> None:
    program = f"""
{patch}
import signal, time
from libredlock import _watch
before = signal.pthread_sigmask(signal.SIG_BLOCK, [])
_watch.watcher._start()
time.sleep(0.01)
print(signal.pthread_sigmask(signal.SIG_BLOCK, []) == before)
"""
    assert subprocess.check_output([sys.executable, "-c", program], text=True, timeout=300) == "True\n"


def test_a_greenlet_that_begins_in_a_forked_child_blocks_no_signal() -> None:
    program = """
import eventlet; eventlet.monkey_patch()
import os, signal, time
from libredlock import _watch
before = signal.pthread_sigmask(signal.SIG_BLOCK, [])
eventlet.spawn(_watch.watcher._start)
while not _watch.watcher._pid:
    time.sleep(0)
if os.fork() == 0:
    time.sleep(0.01)
    print(signal.pthread_sigmask(signal.SIG_BLOCK, []) == before, flush=True)
    os._exit(0)
os.wait()
"""
    assert subprocess.check_output([sys.executable, "-c", program], text=True, timeout=300) == "True\n"
