"""Waits two seconds for a lock, and does something else if it is not free by then."""

import logging

from libredlock import Client, NoQuorumError, UnknownOutcomeError


def ship_order(number: int) -> str:
    return f"order {number} shipped"


def ship_once(client: Client, number: int) -> str:
    lock = client.lock(f"examples/orders/{number}", ttl=10)
    try:
        if not lock.acquire(timeout=2):
            return f"order {number} is being shipped by somebody else"
    except NoQuorumError as error:
        # This is different from a lock held by another client: the nodes could not be reached.
        return "try again later: " + ", ".join(f"{node.url}: {node.text}" for node in error.nodes)
    try:
        return ship_order(number)
    finally:
        try:
            lock.release()
        except (NoQuorumError, UnknownOutcomeError) as error:
            # The work was protected, and the library repeats the release. Only LockLostError is a failure.
            logging.warning("%s", error)


with Client() as client:
    print(ship_once(client, 42))
    with client.lock("examples/orders/42", ttl=10):
        print(ship_once(client, 42))
