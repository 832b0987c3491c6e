"""Limits the unconfirmed bytes of uploads, as `UploadWindow` in Sources/Ground/Transport does.

A tunnel may accept megabytes at once and pass them on slowly. Every other request through it would time out behind those.
"""

from __future__ import annotations

import threading
from collections import deque

#: A node confirms every 128 KiB, so the least must be more.
LEAST_BYTES, _MOST_BYTES = 256 << 10, 32 << 20
_SPAN_SECONDS = 1.0


class UploadWindow:
    """The uploads to one node share what it has confirmed in the last second. Safe across threads."""

    def __init__(self) -> None:
        #: Whether the node confirms at all. One of release 0.7.0 does not, and an HTTP proxy passes no confirmations on.
        self.applies = False
        #: The uploads that the window limits at present.
        self.users: set[object] = set()
        self._lock = threading.Lock()
        self._recent: deque[tuple[int, float]] = deque()
        self._recent_bytes = 0

    def confirmed(self, size: int, now: float) -> None:
        with self._lock:
            self._forget(now)
            self._recent.append((size, now))
            self._recent_bytes += size

    def share(self, now: float) -> int:
        """How many unconfirmed bytes one upload may have."""
        with self._lock:
            self._forget(now)
            return min(max(self._recent_bytes // max(1, len(self.users)), LEAST_BYTES), _MOST_BYTES)

    def _forget(self, now: float) -> None:
        while self._recent and self._recent[0][1] < now - _SPAN_SECONDS:
            self._recent_bytes -= self._recent.popleft()[0]
