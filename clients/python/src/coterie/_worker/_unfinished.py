"""In a worker's child process: finds the work that a process pool would finish before a worker ends, and whose files may not come back."""

from __future__ import annotations

import sys
import threading
from collections.abc import Iterator

#: The threads and finalizers of these packages only tidy up after their own pools and queues.
_POOL_PACKAGES = ("concurrent", "joblib", "loky", "multiprocessing")


def _is_of_a_pool(module: object) -> bool:
    return str(module).partition(".")[0] in _POOL_PACKAGES


def _busy_threads() -> Iterator[str]:
    frames = sys._current_frames()
    for thread in threading.enumerate():
        frame = frames.get(thread.ident or 0)
        if not frame or thread.daemon or thread is threading.current_thread() or _is_of_a_pool(type(thread).__module__):
            continue
        if not _is_of_a_pool(frame.f_globals.get("__name__")):
            yield "a thread is still running after its call"


def _finalizers() -> Iterator[str]:
    registry = getattr(sys.modules.get("multiprocessing.util"), "_finalizer_registry", {})
    for (priority, _), finalizer in list(registry.items()):
        if priority is not None and not _is_of_a_pool(getattr(finalizer._callback, "__module__", None)):
            yield "a worker has registered a Finalize handler, which never runs"


def notes() -> list[str]:
    found = sorted({*_busy_threads(), *_finalizers()})
    return [f"{problem}, so its files may be missing: finish that work before the call returns" for problem in found]
