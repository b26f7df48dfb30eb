"""A client of the soak test that uses the Python package. client.rs describes the environment variable, record.rs the
records, and store.rs the two scripts of the store."""

import logging
import os
import random
import socket
import time

from libredlock import Client, LockLostError, NoQuorumError, NotAcquiredError, RedlockError, UnknownOutcomeError

orders = os.environ["REDLOCK_SOAK_CLIENT"].split()
number, incarnation, seed, urls, port, log_path, calm_path, read, write, patience_ms = orders[:10]
STATUS = {NotAcquiredError: "NotAcquired", NoQuorumError: "NoQuorum", LockLostError: "Lost", UnknownOutcomeError: "Unknown"}

# Anything on standard error fails the run, and warnings about the servers are expected.
logging.getLogger("libredlock").disabled = True
random.seed(f"{seed} {number} {incarnation}")
log = open(log_path, "ab", buffering=0)
store = socket.create_connection(("127.0.0.1", int(port))).makefile("rwb")
prefix = os.environ["REDLOCK_SOAK_PREFIX"]
client = Client(urls.split(","), key_prefix=prefix, max_ttl=3, restart_guard=2)  # REDLOCK_GUARD_STRICT
lease_id = int(number) << 56 | int(incarnation) << 32


def now():
    return time.clock_gettime_ns(time.CLOCK_BOOTTIME)


def record(*fields):
    log.write((" ".join(map(str, fields)) + "\n").encode())


def record_call(kind, called, wait, status):
    record("call", kind, called, now(), int(wait * 1000) + int(patience_ms), status)


def ask_store(*words):
    """Returns False if the store has seen a larger fencing token, else what the script returns."""
    store.write((" ".join(map(str, words)) + "\r\n").encode())
    store.flush()
    first = store.readline()
    if first.startswith(b"*"):
        return [int(store.readline() and store.readline()) for _ in range(int(first[1:]))]
    return {b":1\r\n": True, b"$-1\r\n": False}[first]


def valid_until(lock):
    asked, remaining = now(), lock.remaining
    return asked + int(remaining * 1e9) if remaining > 0 else 0


def update_register(lock, resource):
    """Reads the register, thinks for a while, and writes the next value if the lock is still held."""
    register, fence, known_until = f"Fenced:{resource}", lock.fence, valid_until(lock)
    seen = ask_store("EVALSHA", read, 1, register, fence)
    end = time.monotonic() + 4 * random.random() ** 16  # Usually a moment, sometimes seconds.
    while lock.locked() and time.monotonic() < end:
        time.sleep(0.01)
        if valid_until(lock) > known_until:
            known_until = valid_until(lock)
            record("until", lease_id, known_until)
    if seen and lock.remaining > 0.005:
        value, writer = seen
        record("write", lease_id, valid_until(lock))
        is_stored = ask_store("EVALSHA", write, 2, register, f"{register}:history", fence, value + 1, lease_id, writer)
        record("wrote", lease_id, now(), str(not is_stored).lower())


def work(resource, ttl, wait, auto_extend=False):
    """Returns whether the lock was acquired."""
    global lease_id
    kind, called, status = "lock", now(), "Ok"
    try:
        with client.lock(f"resource/{resource}", ttl=ttl, wait=wait, fence=True, auto_extend=auto_extend) as lock:
            lease_id += 1
            record("lease", lease_id, resource, called, now(), valid_until(lock), lock.fence)
            record_call(kind, called, wait, status)
            update_register(lock, resource)
            kind, called, wait = "unlock", now(), 0
            record("over", lease_id, called)
    except RedlockError as error:
        status = STATUS.get(type(error), type(error).__name__)
    record_call(kind, called, wait, status)
    return kind == "unlock"


record("ready")
while not os.path.exists(calm_path):
    work(random.randrange(3), random.choice((0.3, 1, 3)), random.choice((0, 0.5, 2.5)), random.random() < 0.3)
    time.sleep(random.uniform(0, 0.02))
for resource in range(3):
    record("calm", resource, "Ok" if work(resource, ttl=1, wait=20) else "NotAcquired")
client.close()
record("done")
