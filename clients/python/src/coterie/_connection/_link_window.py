"""Limits the bytes that are on their way through ssh, as `LinkWindow` in Sources/Programs/SSHHosts does.

ssh and TCP would buffer megabytes, and on a slow link every other stream would wait behind those.
"""

from __future__ import annotations

from collections import deque

_LEAST_BYTES, _MOST_BYTES = 16 << 10, 32 << 20
#: How long data may wait in queues.
_TARGET_SECONDS = 0.15


class LinkWindow:
    def __init__(self) -> None:
        self._size, self._unconfirmed = 64 << 10, 0
        #: The size of each frame, when it was sent, and whether no other was on its way.
        self._frames: deque[tuple[int, float, bool]] = deque()
        #: The delay without queues, plus the unknown difference between the two clocks.
        self._base_delay = 0.0

    @property
    def has_room(self) -> bool:
        return self._unconfirmed < self._size

    @property
    def frame_bytes(self) -> int:
        """How much a stream may send in one turn."""
        return min(max(self._size // 16, 2 << 10), 256 << 10)

    def sent(self, size: int, now: float) -> None:
        self._frames.append((size, now, not self._unconfirmed))
        self._unconfirmed += size

    def confirmed(self, count: int, arrival: float) -> None:
        """The next `count` frames have arrived, at this time of the receiver's clock."""
        is_used = 2 * self._unconfirmed >= self._size
        for _ in range(min(count, len(self._frames))):
            size, sent_at, was_alone = self._frames.popleft()
            self._unconfirmed -= size
            delay = arrival - sent_at
            self._base_delay = delay if was_alone or self._size == _LEAST_BYTES else min(self._base_delay, delay)
            if delay - self._base_delay > _TARGET_SECONDS:
                self._size = max(self._size - (size + 1) // 2, _LEAST_BYTES)
            elif is_used:
                self._size = min(self._size + size // 2, _MOST_BYTES)
