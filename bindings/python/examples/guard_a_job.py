"""Guards a job: if several copies start at the same time, only one runs at a time.

REDIS_URL=redis://127.0.0.1:6379 python guard_a_job.py
"""

from libredlock import Client


def write_report() -> None:
    print("report written")


with Client() as client:
    # The lock is extended while the block runs. If this process crashes, the next copy can run within 10 seconds.
    with client.lock("examples/report"):
        write_report()
