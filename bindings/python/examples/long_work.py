"""Long work under a lock that is extended automatically. Each step checks whether the lock is still held, and each read
and write carries a fencing token, so that the store can reject a holder that was paused for too long."""


from libredlock import Client, LockLostError

store: dict[str, int] = {"fence": 0, "batches": 0}


def admit(fence: int) -> None:
    """A real store does this in one atomic step with the read or the write."""
    if fence < store["fence"]:
        raise PermissionError("a newer holder has the lock")
    store["fence"] = fence


def read(fence: int) -> int:
    admit(fence)
    return store["batches"]


def write(batches: int, fence: int) -> None:
    admit(fence)
    store["batches"] = batches


with Client() as client:
    with client.lock("examples/export", ttl=30, fence=True) as lock:
        assert lock.fence is not None
        for _ in range(3):
            lock.ensure_held()
            write(read(lock.fence) + 1, lock.fence)
    print(store["batches"], "batches written")

    # Simulates an operator who deletes the lock.
    try:
        with client.lock("examples/export", ttl=30) as lock:
            client.unlock("examples/export", lock.token)
            lock.wait_lost(timeout=20)
            lock.ensure_held()
            print("never printed")
    except LockLostError as error:
        print("stopped:", error)
