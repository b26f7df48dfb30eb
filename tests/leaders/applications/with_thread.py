import os
import signal
import time


def run_due_jobs() -> None:
    os.write(1, b"begins %d\n" % os.getpid())
    while os.path.exists("busy"):
        time.sleep(0.05)
    os.write(1, b"ends %d\n" % os.getpid())
    if os.path.exists("outage"):
        raise ConnectionError("no database")


signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])

# The recipe goes here.

signal.sigwait([signal.SIGTERM])
stop_leading()
client.close(release=True, timeout=15)
