"""Lets a joblib loop use workers that join while it runs.

joblib dispatches a number of batches at the start, by the number of workers then, and afterwards one for each that ends.
"""

from __future__ import annotations

import contextlib
import threading
from collections.abc import Callable, Iterator

import joblib

_POLL_SECONDS = 0.5


@contextlib.contextmanager
def growing(parallel: joblib.Parallel, workers: Callable[[], int]) -> Iterator[None]:
    """Meanwhile keeps as many batches under way for each worker as at the start. A fixed `n_jobs` or `pre_dispatch` stays a limit."""
    is_fixed = parallel.n_jobs > 0 or "n_jobs" not in str(parallel.pre_dispatch)
    # A `Parallel` that was entered and never called has no iterator yet.
    if is_fixed or getattr(parallel, "_original_iterator", None) is None:
        yield
        return
    has_ended = threading.Event()

    def follow() -> None:
        dispatched = parallel._pre_dispatch_amount
        per_worker = dispatched / parallel._cached_effective_n_jobs
        while not has_ended.wait(_POLL_SECONDS):
            while dispatched < int(per_worker * workers()):
                # The callbacks of finished batches dispatch under the same lock.
                with parallel._lock:
                    if has_ended.is_set() or parallel._original_iterator is None:
                        return
                    parallel.dispatch_next()
                dispatched += 1

    threading.Thread(target=follow, name="coterie-joblib", daemon=True).start()
    try:
        yield
    finally:
        has_ended.set()
