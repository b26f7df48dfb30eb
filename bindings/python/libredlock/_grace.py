"""With the default timeouts, the library waits longer for a node that the quorum needs. A cancelled caller does not."""

from __future__ import annotations

import re
from typing import Any, Dict, Optional, Sequence

#: The default node timeouts without the added time, in seconds.
_SHORT, _SHORT_WITH_REPLICAS = 0.1, 0.3
_TIMEOUT = re.compile(r"[?&]((socket_|read_)?timeout|(command|socket)Timeout)=[^&]")
_REPLICAS = re.compile(r"[?&]min_replicas=[1-9]")


def grace_of(urls: Sequence[str], given: Dict[str, Any], min_replicas: int) -> Optional[float]:
    """Returns how long a cancelled caller waits for a release, or None if the program has set an exact timeout."""
    text = "&".join(map(str, urls))
    if "node_timeout_ms" in given or _TIMEOUT.search(text):
        return None
    return _SHORT_WITH_REPLICAS if min_replicas or _REPLICAS.search(text) else _SHORT


def is_cancellation(error: object) -> bool:
    """Returns whether an exception ends its task from outside, as CancelledError and gevent's Timeout do."""
    return error is not None and not isinstance(error, Exception)
