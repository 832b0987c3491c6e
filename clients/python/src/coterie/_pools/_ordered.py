"""Puts the results of `Executor.map` in order, and shows its progress."""

from __future__ import annotations

import concurrent.futures
import os
import queue
import threading
import time
from collections.abc import Iterable, Sized
from typing import Any

from .._errors import check_process
from .._jobs._progress import load_tqdm
from ._batching import Result


def progress_bar(iterables: tuple[Iterable[object], ...]) -> Any:
    return load_tqdm()(total=min((len(iterable) for iterable in iterables if isinstance(iterable, Sized)), default=None), unit="call")


class OrderedResults:
    """A `Receiver` for one thread that takes the results. The `progress_bar` counts calls as they finish, in any order."""

    def __init__(self, timeout: float | None, bar: Any) -> None:
        self._deadline = None if timeout is None else time.monotonic() + timeout
        self._bar, self._bar_lock = bar, threading.Lock()
        self._arrived: queue.SimpleQueue[tuple[int, list[Result]]] = queue.SimpleQueue()
        #: For the bar, how many items each call has if the calls are chunks, and how many all have.
        self._sizes: list[int] = []
        self._items = 0
        self._early: dict[int, list[Result]] = {}
        self._is_abandoned, self._process = False, os.getpid()

    def start(self) -> bool:
        return not self._is_abandoned

    def deliver(self, first: int, results: list[Result]) -> None:
        if self._bar is not None and not isinstance(results[0][1], concurrent.futures.CancelledError):
            with self._bar_lock:
                self._bar.update(sum(self._sizes[first : first + len(results)]) or len(results))
        if not self._is_abandoned:
            self._arrived.put((first, results))

    def note_chunk(self, size: int) -> None:
        if self._bar is not None:
            self._sizes.append(size)
            self._items += size

    def expect(self, count: int) -> None:
        if self._bar is not None:
            self._bar.total = max(self._bar.total or 0, count, self._items)

    def take(self, first: int) -> list[Result]:
        """Waits for the results of this call and of some that follow it."""
        while first not in self._early:
            if self._arrived.empty():
                check_process(self._process)
            try:
                self._early.update([self._arrived.get(timeout=self._deadline and max(0, self._deadline - time.monotonic()))])
            except queue.Empty:
                raise concurrent.futures.TimeoutError from None
        return self._early.pop(first)

    def abandon(self) -> None:
        self._is_abandoned = True
        if self._bar is not None:
            self._bar.close()
