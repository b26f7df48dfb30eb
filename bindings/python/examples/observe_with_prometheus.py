"""Metrics of locks for Prometheus: pip install prometheus-client"""

from prometheus_client import Counter, Histogram, generate_latest

from libredlock import Client, LockLostError, Observer

WAITED = Histogram("lock_wait_seconds", "How long it took to get the lock", ["lock"])
HELD = Histogram("lock_held_seconds", "How long the lock was held", ["lock"], buckets=(0.1, 1, 10, 60, 600, 3600))
MISSED = Counter("lock_not_acquired", "Calls that were skipped, timed out or failed", ["lock"])
LOST = Counter("lock_lost", "Locks that ended before the work under them", ["lock"])


def kind(name: str) -> str:
    """Each label is a time series: one for all orders, not one for each."""
    return name.split("/")[0]


class Metrics(Observer):
    def acquired(self, name: str, waited: float) -> None:
        WAITED.labels(kind(name)).observe(waited)

    def not_acquired(self, name: str, waited: float, why: str) -> None:
        MISSED.labels(kind(name)).inc()

    def released(self, name: str, held: float) -> None:
        HELD.labels(kind(name)).observe(held)

    def lost(self, name: str, why: str) -> None:
        LOST.labels(kind(name)).inc()


with Client(observer=Metrics()) as client:
    with client.lock("orders/42", ttl=10):
        pass
    try:
        with client.lock("orders/43", ttl=10) as lock:
            client.unlock("orders/43", lock.token)  # Simulates an operator who deletes the lock.
    except LockLostError:
        pass

# A server shows the same at /metrics: prometheus_client.start_http_server(8000)
lines = generate_latest().decode().splitlines()
print("\n".join(line for line in lines if line.startswith("lock_") and ("_count{" in line or "_total{" in line)))
