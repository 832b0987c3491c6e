"""Repeats probes side by side, and measures how long each goes without success."""

import contextlib
import subprocess
import threading
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

from cluster import Failure


@dataclass
class Gate:
    title: str
    probe: Callable[[], object]
    #: The longest time without success that passes, in seconds.
    limit: float
    pause: float = 1
    #: Whether the limit also counts from the beginning, so that a gap which opens late gets no more time.
    is_deadline: bool = False
    longest_gap: float = 0
    has_resumed: bool = False

    def repeat(self, began: float, seconds: float, interrupted: threading.Event) -> None:
        """Ends after `seconds`, with the next success or at the limit."""
        last_success = began
        while not interrupted.is_set():
            self.has_resumed = False
            with contextlib.suppress(Failure, OSError, subprocess.TimeoutExpired):
                self.has_resumed = bool(self.probe())
            now = time.monotonic()
            self.longest_gap = max(self.longest_gap, now - last_success)
            if self.has_resumed:
                last_success = now
            is_overdue = now - (began if self.is_deadline else last_success) > self.limit
            if now - began >= seconds and (self.has_resumed or is_overdue):
                return
            interrupted.wait(self.pause)

    def __str__(self) -> str:
        return f"{self.title} {'' if self.has_resumed else '>'}{self.longest_gap:.1f}"


def watch(gates: Sequence[Gate], seconds: float) -> list[str]:
    """Returns the limits that were missed."""
    began, interrupted = time.monotonic(), threading.Event()
    with ThreadPoolExecutor(len(gates)) as pool:
        try:
            for run in [pool.submit(gate.repeat, began, seconds, interrupted) for gate in gates]:
                run.result()
        finally:
            interrupted.set()
    return [f"{gate.title} over {gate.limit:g} s" for gate in gates if gate.longest_gap > gate.limit or not gate.has_resumed]
