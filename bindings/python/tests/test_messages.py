"""What a program is told: errors, wrong arguments, and the log of a long wait."""

import os
import pickle
import re
import socket
import subprocess
import sys
import threading
import traceback
from concurrent.futures import ThreadPoolExecutor

import pytest
from conftest import NOWHERE, in_thread, servers, until

from libredlock import (
    AsyncClient,
    Client,
    ClosedError,
    ConfigError,
    InvalidError,
    NoQuorumError,
    NotAcquiredError,
    Outcome,
    RedlockError,
    _arguments,
)
from libredlock._errors import log


def test_a_refusal_names_what_each_node_said(client, name):
    with client.lock(name, ttl=30):
        with pytest.raises(NotAcquiredError) as refused:
            with client.lock(name, ttl=30, wait=0.05):
                pass
    assert f'"{name}" is held by {socket.gethostname()}:{os.getpid()} on nodes' in str(refused.value)
    assert len(refused.value.nodes) == 5
    assert sum(node.outcome == Outcome.HELD for node in refused.value.nodes) >= 3


def test_the_label_says_who_holds_a_lock(client, urls, name):
    with Client(urls, label="web-3:812") as other, other.lock(name, ttl=30) as lock:
        found = client.inspect(name)
        assert found.holder == "web-3:812" and found.token == lock.token
        with pytest.raises(NotAcquiredError) as refused:
            client.lock(name, ttl=30, wait=0).take()
        message = rf'not acquired: "{name}" is held by web-3:812 on nodes [1-5,]+ \([23]\d\.\d s left\)'
        assert re.match(message, str(refused.value))
        assert "web-3:812" in [node.holder for node in refused.value.nodes]


def test_an_error_has_one_traceback_and_its_public_name(client, name):
    with client.lock(name, ttl=30):
        with pytest.raises(NotAcquiredError) as refused:
            client.lock(name, ttl=30, wait=0.2).take()
    shown = "".join(traceback.format_exception(refused.type, refused.value, refused.tb))
    assert shown.count("Traceback") == 1 and "\nlibredlock.NotAcquiredError: not acquired" in shown
    again = pickle.loads(pickle.dumps(refused.value))
    assert type(again) is NotAcquiredError and again.nodes == refused.value.nodes


def test_messages_have_the_names_and_the_unit_of_the_parameters(urls, name):
    client = Client(urls, max_ttl=20)
    for attempt, message in (
        (lambda: client.lock(name, ttl=30).acquire(), "ttl is 30; max_ttl is 20"),
        (lambda: client.extend(name, "token", 0), "ttl is 0"),
        (lambda: client.lock(name, limit=129), "limit is 129; it must be 1 to 128 (for more permits, use several names)"),
        (lambda: Client(urls, default_ttl=0), "default_ttl is 0; it must be at least a millisecond"),
        (lambda: Client(urls, node_timeout=0), "node_timeout is 0"),
        (lambda: Client(urls, restart_guard="strict"), "restart_guard is strict, which requires max_ttl"),
    ):
        with pytest.raises(InvalidError) as refused:
            attempt()
        assert str(refused.value) == f"invalid argument: {message}"


def test_errors_have_a_message_where_python_strips_docstrings():
    program = "from libredlock._errors import from_native; print(from_native(-10, None))"
    run = subprocess.run([sys.executable, "-OO", "-c", program], capture_output=True, text=True, timeout=300)
    assert run.stdout == "the client is closed\n", run.stderr


def test_too_few_nodes_are_no_quorum_and_a_closed_client_says_so():
    client = Client([NOWHERE])
    with pytest.raises(NoQuorumError) as failed:
        client.lock("x", ttl=1).acquire(timeout=0)
    assert "refused" in failed.value.nodes[0].text
    client.close()
    with pytest.raises(ClosedError):
        client.lock("x", ttl=1).acquire(timeout=0)


def test_a_wait_that_nobody_can_end_is_explained(urls, name, caplog, until_explained):
    caplog.set_level("INFO")

    def wait(client):
        with until_explained(client):
            client.lock(name, ttl=30).take()

    with Client(NOWHERE) as nowhere:
        wait(nowhere)
        with pytest.raises(NoQuorumError):
            nowhere.lock(name, ttl=30, wait=0.1).take()
    with Client(NOWHERE) as nowhere:
        assert in_thread(lambda: wait(nowhere)) is None
    [first, second] = caplog.records
    assert first.getMessage() == second.getMessage() and first.levelname == "WARNING"
    assert first.getMessage().startswith(f'waiting for the lock "{name}", but ') and "refused" in first.getMessage()
    caplog.clear()
    with Client(urls, label="") as client, Client(urls) as other, client.lock(name, ttl=30):
        assert in_thread(lambda: wait(other)) is None
    [record] = caplog.records
    assert record.levelname == "INFO" and "held by another client (2" in record.getMessage()


def test_a_log_that_fails_does_not_end_the_explanations(client, name, caplog, monkeypatch):
    asked = []

    def fail(record):
        asked.append(record)
        raise ZeroDivisionError

    caplog.set_level("INFO")
    monkeypatch.setattr(threading, "excepthook", lambda _: None)
    monkeypatch.setattr(log, "filters", [fail])
    with ThreadPoolExecutor(2) as pool, client.lock(name, ttl=60):
        for count, again in enumerate(([name], [name, f"{name}-2"]), 1):
            pool.submit(client.locked(again)(lambda: None))
            until(lambda count=count: len(asked) >= count)
    assert len(asked) == 2


def test_a_wait_for_nodes_that_refuse_to_write_is_explained(name, caplog, until_explained):
    with servers(1) as (urls, _), Client(urls) as client:
        port = urls[0].rpartition(":")[2]
        subprocess.run(["redis-cli", "-p", port, "config", "set", "min-replicas-to-write", "1"], check=True)
        assert not client.inspect(name).held
        with until_explained(client):
            client.lock(name, ttl=30).take()
    [record] = caplog.records
    assert "NOREPLICAS" in record.getMessage()


def test_a_number_that_looks_like_milliseconds_is_reported_once(client, name, caplog, monkeypatch):
    monkeypatch.setattr(_arguments, "_has_warned", False)
    for plausible in (3600, 7200, 4000, 5001, 86400, 10000.0):
        client.lock(name, ttl=plausible)
    assert not caplog.records
    assert client.lock(name, ttl=10000).acquire(blocking=False)
    client.lock(name, ttl=20000)
    [record] = caplog.records
    assert record.getMessage() == "ttl=10000 means 10000 seconds, which is 2.8 hours. For 10000 milliseconds, write ttl=10"
    assert client.inspect(name).remaining > 9000


def test_wrong_arguments_are_refused_with_a_reason(client, urls):
    for wrong in (
        lambda: client.lock("", ttl=1),
        lambda: client.lock("x", ttl=0),
        lambda: client.lock("x", ttl=-1),
        lambda: Client(urls, node_timeout=0),
    ):
        with pytest.raises(InvalidError):
            wrong()
    with pytest.raises(ConfigError):
        Client(["gopher://x"])
    with pytest.raises(TypeError):
        Client(urls, colour="red")
    with pytest.raises(TypeError, match="did you mean 'default_ttl'"):
        Client(urls, ttl=30)
    with pytest.raises(ValueError):
        client.lock("x", ttl=1).acquire(blocking=False, timeout=1)


def test_an_error_about_names_says_what_is_wrong(client):
    for names, reason in (
        ("", "the name has 0 bytes"),
        ("x" * 2**23, "the name has 8388608 bytes"),
        (["x", ""], "the name has 0 bytes"),
        ([str(number) for number in range(31)], "at most 30 names"),
    ):
        with pytest.raises(InvalidError, match=reason):
            client.lock(names, ttl=1)


def test_wrong_arguments_are_refused_before_the_lock_is_used(client, urls):
    for create in (client.lock, client.rlock, client.locked, AsyncClient(urls).locked):
        for wait, error in (("5", TypeError), (-1, InvalidError)):
            with pytest.raises(error):
                create("x", ttl=1, wait=wait)
    for create, what in (
        (lambda: client.lock("x", ttl=1, fence=None), "fence"),
        (lambda: Client(urls, label=5), "label"),
        (lambda: Client([None]), "a URL"),
    ):
        with pytest.raises(TypeError, match=f"^{what} must be .*, not (NoneType|int)$"):
            create()


def test_values_are_never_converted_to_other_ones(client, urls):
    for wrong in (
        lambda: client.lock(42, ttl=1),
        lambda: client.lock([1, 2], ttl=1),
        lambda: client.unlock("x", 42),
        lambda: client.lock("x", ttl="10"),
        lambda: client.lock("x", ttl=None),
        lambda: client.lock("x", ttl=1, retries=1.5),
        lambda: client.lock("x", ttl=1, fence="no"),
        lambda: Client(urls, spin_us=1.5),
        lambda: Client(urls, password=5),
        lambda: Client([5]),
    ):
        with pytest.raises(TypeError):
            wrong()
    for wrong in (
        lambda: client.lock("x", ttl=1, retries=2**64),
        lambda: Client(urls, spin_us=2**64 + 5),
        lambda: Client(urls, interruptible=2**32),
        lambda: Client(urls, key_prefix="a\0b"),
        lambda: Client(["redis://127.0.0.1\0.example"]),
    ):
        with pytest.raises(InvalidError):
            wrong()


@pytest.mark.parametrize("password", ["hidden\0", "hidden\udc80", b"hidden\xff"])
def test_no_error_contains_a_password(urls, password):
    url = b"redis://:" + password + b"@x" if isinstance(password, bytes) else f"redis://:{password}@x"
    for attempt in (lambda: Client(urls, password=password), lambda: Client([url])):
        with pytest.raises(RedlockError) as refused:
            attempt()
        assert "hidden" not in repr(refused.value) + str(refused.value)


def test_unused_tls_options_are_refused_if_a_password_would_be_sent_in_plain_text(urls, name):
    with pytest.raises(RedlockError, match="password would not be encrypted"):
        Client(urls[0], tls_ca_file="ca.pem", password="secret")
    with Client(urls[0], tls_ca_file="ca.pem") as client:
        assert client.lock(name, ttl=5).acquire()
