"""Metrics of locks for OpenTelemetry: pip install opentelemetry-sdk"""

from opentelemetry import metrics
from opentelemetry.sdk.metrics import MeterProvider
from opentelemetry.sdk.metrics.export import InMemoryMetricReader

from libredlock import Client, LockLostError, Observer


class Telemetry(Observer):
    def __init__(self) -> None:
        meter = metrics.get_meter("locks")
        self._waited = meter.create_histogram("lock.wait", "s", "How long it took to get the lock")
        self._held = meter.create_histogram("lock.held", "s", "How long the lock was held")
        self._lost = meter.create_counter("lock.lost", "1", "Locks that ended before the work under them")

    def acquired(self, name: str, waited: float) -> None:
        self._waited.record(waited, self._attributes(name))

    def released(self, name: str, held: float) -> None:
        self._held.record(held, self._attributes(name))

    def lost(self, name: str, why: str) -> None:
        self._lost.add(1, self._attributes(name))

    @staticmethod
    def _attributes(name: str) -> dict[str, str]:
        # Each value is a time series: one for all orders, not one for each.
        return {"lock": name.split("/")[0]}


# A program that sends its metrics somewhere has a PeriodicExportingMetricReader with an exporter here.
reader = InMemoryMetricReader()
metrics.set_meter_provider(MeterProvider([reader]))

with Client(observer=Telemetry()) as client:
    with client.lock("orders/44", ttl=10):
        pass
    try:
        with client.lock("orders/45", ttl=10) as lock:
            client.unlock("orders/45", lock.token)  # Simulates an operator who deletes the lock.
    except LockLostError:
        pass

data = reader.get_metrics_data()
assert data is not None
for metric in data.resource_metrics[0].scope_metrics[0].metrics:
    for point in metric.data.data_points:
        print(metric.name, dict(point.attributes or {}), getattr(point, "count", None) or getattr(point, "value", None))
