"""Keeps the executor of the last joblib loop for the next one, whose workers then need not import their packages again."""

from __future__ import annotations

import contextlib
import os
import threading
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from ._executor import Executor

#: Workers that no loop has taken over stop after this long.
_IDLE_SECONDS = 30
#: With these options, no executor is kept: idle workers would block other jobs, or new ones could differ in ways that are not compared.
_EXCLUDING = ("gpus", "memory", "cpus", "initializer", "out", "requirements")


@dataclass(frozen=True)
class _Kept:
    executor: Executor
    options: Mapping[str, Any]
    timer: threading.Timer


class Spare:
    """Holds at most one idle executor. Safe across threads."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._kept: _Kept | None = None

    def executor(self, options: Mapping[str, Any]) -> Executor:
        """Returns the kept executor if a new one would start the same workers, and otherwise a new one."""
        new = Executor(**options)
        if (kept := self._swap(None)) is None:
            return new
        old = kept.executor
        is_alike = options == kept.options and new._cluster._transport._endpoint == old._cluster._transport._endpoint
        if is_alike and not old._dispatcher.is_shut_down and new._environment.would_start_like(old._environment):
            new.shutdown()
            old._dispatcher.loop += 1
            return old
        old.terminate_workers()
        return new

    def keep(self, executor: Executor, options: Mapping[str, Any]) -> None:
        """Keeps an executor, which must have no unfinished calls, or stops it if its options forbid that."""
        if any(options.get(name) for name in _EXCLUDING):
            return executor.terminate_workers()
        if not executor._owns_cluster:
            executor._cluster._before_close.add(self.release)
        timer = threading.Timer(_IDLE_SECONDS, self.release)
        timer.daemon = True
        with contextlib.suppress(RuntimeError):  # The interpreter exits, which stops the workers too.
            timer.start()
        if earlier := self._swap(_Kept(executor, options, timer)):
            earlier.executor.terminate_workers()

    def release(self) -> None:
        if kept := self._swap(None):
            kept.executor.terminate_workers()

    def _swap(self, new: _Kept | None) -> _Kept | None:
        with self._lock:
            old, self._kept = self._kept, new
        if old is None or old.executor._process != os.getpid():
            return None
        old.timer.cancel()
        return old
