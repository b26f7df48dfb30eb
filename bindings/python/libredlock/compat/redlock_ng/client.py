"""``redlock.client``."""

from typing import Any

from ..redlock.nodes import Nodes
from .algorithm import get_quorum

#: The default of both timeouts. This very object counts as unset, so that a node gets more time if the quorum needs it.
_UNSET = float("0.1")


class RedlockConfig:
    """The servers and their timeouts.

    :param masters: URLs of independent masters, at least one.
    :param socket_timeout: how long a node may take to answer, in seconds.
    :param socket_connect_timeout: how long connecting may take, in seconds.
    """

    def __init__(
        self, *, masters: list[str], socket_timeout: float = _UNSET, socket_connect_timeout: float = _UNSET
    ) -> None:
        if isinstance(masters, str) or not all(isinstance(url, str) for url in masters):
            raise ValueError("masters must be a list of URLs")
        if not masters:
            raise ValueError("masters must not be empty")
        if socket_timeout <= 0 or socket_connect_timeout <= 0:
            raise ValueError("timeouts must be more than 0 seconds")
        self.masters = list(masters)
        self.socket_timeout = float(socket_timeout)
        self.socket_connect_timeout = float(socket_connect_timeout)

    def __repr__(self) -> str:
        return f"<RedlockConfig of {len(self.masters)} masters>"

    @classmethod
    def of(cls, config: RedlockConfig | list[str]) -> RedlockConfig:
        """Returns the argument itself if it is a configuration, or creates one from a list of URLs."""
        if isinstance(config, RedlockConfig):
            return config
        if isinstance(config, list):
            return cls(masters=config)
        raise ValueError("Config must be RedlockConfig or list of strings")

    def arguments(self, retry_delay_min: float, retry_delay_max: float) -> tuple[list[str], dict[str, Any]]:
        """Returns the URLs and options for :class:`libredlock.Client`."""
        if not 0 <= retry_delay_min <= retry_delay_max:
            raise ValueError("retry_delay_min must be at least 0 and at most retry_delay_max")
        timeouts = {"socket_timeout": self.socket_timeout, "socket_connect_timeout": self.socket_connect_timeout}
        chosen = {name: seconds for name, seconds in timeouts.items() if seconds is not _UNSET}
        nodes = Nodes({"url": url, **chosen} for url in self.masters)
        options = nodes.options()
        # The original's default timeouts are shorter than ours.
        if "node_timeout" in options:
            options = nodes.patient_options(commands=2)  # The attempt and its release.
        return nodes.urls, {
            **options,
            "retry_delay": max(0.001, retry_delay_min),
            "retry_jitter": retry_delay_max - retry_delay_min,
        }


class RedlockClientBase:
    """The nodes of a lock manager."""

    def __init__(self, config: RedlockConfig | list[str]) -> None:
        self.config = RedlockConfig.of(config)
        self.quorum = get_quorum(len(self.config.masters))


class SyncRedlockClient(RedlockClientBase):
    """The nodes of :class:`Redlock`."""


class AsyncRedlockClient(RedlockClientBase):
    """The nodes of :class:`AsyncRedlock`."""
