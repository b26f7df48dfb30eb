"""``redlock.lock``."""

import asyncio
import contextlib
import functools
from collections.abc import Generator
from typing import Any

from ..._aio import AsyncClient
from ..._client import Client
from ..._errors import ConfigError, LockLostError, NoQuorumError, NotAcquiredError, UnknownOutcomeError
from .. import lease_time, log_unconfirmed, releasing
from .._token import Token
from ..redlock.nodes import key_of
from .client import AsyncRedlockClient, RedlockClientBase, RedlockConfig, SyncRedlockClient


class Lock:
    """An acquired lock, or a failed acquisition if ``valid`` is False."""

    def __init__(self, resource: str, val: str, validity: int, client: Redlock | AsyncRedlock) -> None:
        self.resource = resource
        self._owner_token = Token(val)
        #: How long the lock is certainly held, in milliseconds from its acquisition or last extension.
        self.validity = validity
        self.client = client
        self._valid_until = lease_time() + validity / 1000

    @property
    def value(self) -> str:
        """The token. Any process that knows it can unlock."""
        return self._owner_token.reveal()

    @value.setter
    def value(self, token: str) -> None:
        self._owner_token = Token(token)

    def _own_lock(self, caller: Redlock | AsyncRedlock) -> Any:
        """Returns the lock object through which the caller extends and releases the lock, or None if it needs the token."""
        # A subclass or a mock that replaces `unlock` expects to be called.
        is_plain = getattr(caller.unlock, "__module__", None) == __name__
        return self._owner_token.own_lock(isinstance(caller, AsyncRedlock)) if caller is self.client and is_plain else None

    @property
    def valid(self) -> bool:
        """Whether the lock is currently held."""
        return lease_time() < self._valid_until

    @valid.setter
    def valid(self, valid: bool) -> None:
        self._valid_until = lease_time() + self.validity / 1000 if valid else 0.0


class Extension:
    """An extension in progress, which updates its lock."""

    def __init__(self, lock: Lock, ttl: int) -> None:
        self._lock = lock
        self._ttl = ttl
        self.is_done = False

    def __enter__(self) -> Extension:
        self._begun = lease_time()
        return self

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> bool:
        lock, took = self._lock, lease_time() - self._begun
        if error is None:
            lock.validity = max(0, int(self._ttl - took * 1000 - self._ttl * 0.01 - 2))
            lock.valid = self.is_done = True
        elif isinstance(error, LockLostError):
            lock.valid = False
        return isinstance(error, (LockLostError, NoQuorumError, UnknownOutcomeError))


@contextlib.contextmanager
def _best_effort() -> Generator[None]:
    """For a release. That of the original never fails, so programs call it in ``finally``, after their work has succeeded."""
    try:
        yield
    except LockLostError:
        pass
    except (ConfigError, NoQuorumError, UnknownOutcomeError) as failure:
        log_unconfirmed(failure)


def _acquired(resource: str, held: Any, client: Redlock | AsyncRedlock) -> Lock:
    lock = Lock(resource, "", round(held.remaining * 1000), client)
    lock._owner_token = Token(held.token.decode(), held)
    return lock


def _invalid(resource: str, client: Redlock | AsyncRedlock) -> Lock:
    lock = Lock(resource, "", 0, client)
    lock.valid = False
    return lock


class Retrying:
    """What both lock managers have in common.

    :param config: the configuration of the servers, or their URLs.
    :param retry_count: number of attempts after the first one.
    :param retry_delay_min: minimum time between two attempts, in seconds.
    :param retry_delay_max: maximum time between two attempts, in seconds. Without ``blocking``, waiting for a lock
        takes at most ``retry_count`` times this.
    """

    _kind: type[RedlockClientBase]

    def __init__(
        self,
        config: RedlockConfig | list[str],
        retry_count: int = 3,
        retry_delay_min: float = 0.1,
        retry_delay_max: float = 0.3,
    ) -> None:
        self.client = self._kind(config)
        self.retry_count = retry_count
        self.retry_delay_min = retry_delay_min
        self.retry_delay_max = retry_delay_max
        self._connect(*self.client.config.arguments(retry_delay_min, retry_delay_max))

    def _connect(self, urls: list[str], options: dict[str, Any]) -> None:
        raise NotImplementedError


class Redlock(Retrying):
    """Locks for threads."""

    _kind = SyncRedlockClient

    def _connect(self, urls: list[str], options: dict[str, Any]) -> None:
        self._client = Client(urls, **options)

    def lock(self, resource: str, ttl: int, blocking: bool = False) -> LockContext:
        """For ``with``; the body must check ``valid``. ``ttl``: milliseconds."""
        return LockContext(self, resource, ttl, blocking)

    def acquire(self, resource: str, ttl: int, blocking: bool = False) -> Lock | None:
        """Acquires a lock for ``ttl`` milliseconds. Returns None if another client held it at every attempt.
        ``blocking``: waits without limit.

        :raises libredlock.RedlockError: if too few nodes could be reached.
        """
        held = self._client.lock(key_of(resource), ttl=ttl / 1000, retries=None if blocking else self.retry_count)
        try:
            held.take(None if blocking else self.retry_count * self.retry_delay_max)
        except NotAcquiredError:
            return None
        return _acquired(resource, held, self)

    def release(self, lock: Lock | tuple[str, str]) -> None:
        """Releases a lock, or a resource by its token. Has no effect if another client holds the lock by now."""
        if isinstance(lock, Lock):
            lock.valid = False
            own = lock._own_lock(self)
            if own is None:
                self.unlock(lock.resource, lock.value)
            else:
                with _best_effort():
                    own.release()
        else:
            self.unlock(*lock)

    def unlock(self, resource: str, token: str) -> None:
        """Releases a resource by its token. Has no effect if the token is not the holder's."""
        with _best_effort():
            self._client.unlock(key_of(resource), token)

    def extend(self, lock: Lock, additional_ttl: int) -> bool:
        """Extends a lock to last ``additional_ttl`` milliseconds from now. Returns False if it is no longer held or
        too few nodes confirmed in time."""
        if not lock.valid:
            return False
        with Extension(lock, additional_ttl) as extension:
            own = lock._own_lock(self)
            if own is None:
                self._client.extend(key_of(lock.resource), lock.value, additional_ttl / 1000)
            else:
                own.extend(additional_ttl / 1000)
        return extension.is_done

    def close(self) -> None:
        """Closes the connections. Held locks stay until their TTL expires."""
        self._client.close()

    def __enter__(self) -> Redlock:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class Block:
    """What both context managers have in common."""

    def __init__(self, redlock: Any, resource: str, ttl: int, blocking: bool = False) -> None:
        self.redlock = redlock
        self.resource = resource
        self.ttl = ttl
        self.blocking = blocking
        self.lock_obj: Lock | None = None


def _request(block: Block) -> Any:
    """Asks the manager for the lock. With asyncio, the result must be awaited."""
    return block.redlock.acquire(block.resource, block.ttl, blocking=block.blocking)


def _begin(block: Block, granted: Lock | None) -> Lock:
    """Keeps the lock for the end of the block. The body gets a lock even if none was granted, to check ``valid``."""
    block.lock_obj = granted
    return block.lock_obj or _invalid(block.resource, block.redlock)


class LockContext(Block):
    """The context manager returned by :meth:`Redlock.lock`."""

    def __enter__(self) -> Lock:
        return _begin(self, _request(self))

    def __exit__(self, exc_type: object, exc_val: BaseException | None, exc_tb: object) -> None:
        lock, self.lock_obj = self.lock_obj, None
        if lock is None:
            return
        with releasing(exc_val):
            self.redlock.release(lock)


class AsyncRedlock(Retrying):
    """Locks for asyncio. Each event loop has its own connections."""

    _kind = AsyncRedlockClient

    def _connect(self, urls: list[str], options: dict[str, Any]) -> None:
        self._create = functools.partial(AsyncClient, urls, **options)
        self._create()  # Raises an exception if a URL is malformed.
        self._clients: dict[asyncio.AbstractEventLoop, AsyncClient] = {}

    def _here(self) -> AsyncClient:
        """Returns the client for the running loop."""
        loop = asyncio.get_running_loop()
        client = self._clients.get(loop)
        if client is None:
            # Other threads may be doing the same for their loops.
            for used in list(self._clients):
                if used.is_closed():
                    self._clients.pop(used, None)
            client = self._clients[loop] = self._create()
        return client

    def lock(self, resource: str, ttl: int, blocking: bool = False) -> AsyncLockContext:
        """For ``async with``; the body must check ``valid``. ``ttl``: milliseconds."""
        return AsyncLockContext(self, resource, ttl, blocking)

    async def acquire(self, resource: str, ttl: int, blocking: bool = False) -> Lock | None:
        """Like :meth:`Redlock.acquire`. If it is cancelled, no key is left behind."""
        held = self._here().lock(key_of(resource), ttl=ttl / 1000, retries=None if blocking else self.retry_count)
        try:
            if not await held.acquire(None if blocking else self.retry_count * self.retry_delay_max):
                return None
        except NotAcquiredError:
            return None
        return _acquired(resource, held, self)

    async def release(self, lock: Lock | tuple[str, str]) -> None:
        """Like :meth:`Redlock.release`."""
        if isinstance(lock, Lock):
            lock.valid = False
            own = lock._own_lock(self)
            if own is None:
                await self.unlock(lock.resource, lock.value)
            else:
                with _best_effort():
                    await own.release()
        else:
            await self.unlock(*lock)

    async def unlock(self, resource: str, token: str) -> None:
        """Like :meth:`Redlock.unlock`."""
        with _best_effort():
            await self._here().unlock(key_of(resource), token)

    async def extend(self, lock: Lock, additional_ttl: int) -> bool:
        """Like :meth:`Redlock.extend`."""
        if not lock.valid:
            return False
        with Extension(lock, additional_ttl) as extension:
            own = lock._own_lock(self)
            if own is None:
                await self._here().extend(key_of(lock.resource), lock.value, additional_ttl / 1000)
            else:
                await own.extend(additional_ttl / 1000)
        return extension.is_done

    async def close(self) -> None:
        """Closes the connections of this loop. Held locks stay until their TTL expires."""
        await self._here().close()

    async def __aenter__(self) -> AsyncRedlock:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()


class AsyncLockContext(Block):
    """The context manager returned by :meth:`AsyncRedlock.lock`."""

    async def __aenter__(self) -> Lock:
        return _begin(self, await _request(self))

    async def __aexit__(self, exc_type: object, exc_val: BaseException | None, exc_tb: object) -> None:
        lock, self.lock_obj = self.lock_obj, None
        if lock is None:
            return
        with releasing(exc_val):
            await self.redlock.release(lock)
