"""The progress bar of a map."""

from __future__ import annotations

import threading
from collections.abc import Iterable, Sized
from concurrent.futures import Future
from typing import Any


class Progress:
    """Counts calls as they finish, in any order."""

    def __init__(self, iterables: tuple[Iterable[object], ...]) -> None:
        try:
            from tqdm.auto import tqdm
        except ImportError:
            raise ImportError("progress=True needs tqdm: pip install tqdm") from None
        sizes = [len(iterable) for iterable in iterables if isinstance(iterable, Sized)]
        self._bar = tqdm(total=min(sizes, default=None), unit="call")
        self._lock = threading.Lock()
        self._submitted = 0

    def watch(self, futures: list[Future[Any]]) -> None:
        self._submitted += len(futures)
        self._bar.total = max(self._bar.total or 0, self._submitted)
        for future in futures:
            future.add_done_callback(self._count)

    def _count(self, future: Future[Any]) -> None:
        if not future.cancelled():
            with self._lock:
                self._bar.update()

    def close(self, unfinished: int) -> None:
        with self._lock:
            # A result can be taken before its callback has run.
            self._bar.n = self._submitted - unfinished
            self._bar.close()
