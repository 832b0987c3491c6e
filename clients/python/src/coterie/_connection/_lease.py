"""Keeps a lock or a reservation alive from a thread."""

from __future__ import annotations

import os
import threading
import time
from collections.abc import Callable

from .._errors import CoterieError


def now() -> float:
    """A clock that also runs while the machine is suspended, where there is one."""
    return time.clock_gettime(time.CLOCK_BOOTTIME) if hasattr(time, "CLOCK_BOOTTIME") else time.monotonic()


def is_in_time(sent: float, ttl: float) -> bool:
    # The last eighth allows for clocks that run at different rates.
    return now() < sent + ttl * 7 / 8


class Lease:
    """Renews a lease until `end`. `renew` gets a timeout, and returns False if the lease is lost. `sent` is when it was requested."""

    def __init__(self, renew: Callable[[float], bool], ttl: float, sent: float) -> None:
        self._renew, self._ttl, self._sent = renew, ttl, sent
        self._has_ended, self._process = threading.Event(), os.getpid()
        threading.Thread(target=self._keep, name="coterie-lease", daemon=True).start()

    @property
    def is_held(self) -> bool:
        return not self._has_ended.is_set() and is_in_time(self._sent, self._ttl)

    @property
    def is_inherited(self) -> bool:
        """A forked child that leaves its parent's `with` block must not end the parent's lease."""
        return self._process != os.getpid()

    def end(self) -> None:
        self._has_ended.set()

    def _keep(self) -> None:
        while not self._has_ended.wait(max(self._ttl / 20, self._sent + self._ttl / 3 - now())):
            sent = now()
            try:
                if self._renew(self._ttl / 4):
                    self._sent = sent
                else:
                    self.end()
            except CoterieError:
                continue  # `is_held` turns false by itself unless a later attempt succeeds.
