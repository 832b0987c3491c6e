"""Importing this module registers the joblib backend `coterie`, with which scikit-learn runs on the cluster.

    import coterie.joblib

    with joblib.parallel_config(backend="coterie"):
        search.fit(X, y)

Further keywords of `parallel_config` are options of the loops' `Executor`. With `executor=`, they use your own.
"""

from __future__ import annotations

import contextlib
import functools
import threading
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import Future
from typing import Any

import joblib
from joblib.parallel import BatchedCalls, ParallelBackendBase

from ._executor import Executor
from ._joblib_growth import growing
from ._pools._batching import TimedFuture, next_size
from ._pools._joblib_title import loop_name
from ._shipping._loop_arrays import LoopArrays
from ._spare import Spare

#: What `n_jobs=-1` means to code that asks before any worker has started.
_ASSUMED_WORKERS = 8
_spare = Spare()


class CoterieBackend(ParallelBackendBase):  # type: ignore[misc]
    default_n_jobs = -1
    supports_retrieve_callback = True

    def __init__(self, executor: Executor | None = None, nesting_level: int | None = None, **options: Any) -> None:
        super().__init__(nesting_level=nesting_level)
        if executor is not None and options:
            raise ValueError(f"pass {', '.join(options)} to the executor, not to the backend")
        self._pool, self._owns_executor, self._options = executor, executor is None, options
        self._size, self._batch_size = _ASSUMED_WORKERS, 1
        #: The initializer of the loop that has started the executor, and all its options.
        self._start: dict[str, Any] = {}
        self._pool_options: dict[str, Any] = {}
        #: How many parallel loops use the executor.
        self._loops = 0
        self._has_failed = False
        self._arrays = LoopArrays(None)
        self._futures: set[Future[Any]] = set()
        self._lock = threading.Lock()
        #: Several threads may run loops on one backend, and `parallel` is only the latest of these.
        self._thread = threading.local()

    def effective_n_jobs(self, n_jobs: int | None) -> int:
        if n_jobs == 0:
            raise ValueError("n_jobs == 0 in Parallel has no meaning")
        # With 1, joblib would run the loop in this process.
        return n_jobs if n_jobs is not None and n_jobs > 0 else max(2, self._size)

    def configure(
        self,
        n_jobs: int | None = -1,
        parallel: object = None,
        initializer: Callable[..., object] | None = None,
        initargs: Iterable[object] = (),
        max_nbytes: int | None = None,
        **_: object,
    ) -> int:
        if self.effective_n_jobs(n_jobs) == 1:
            return 1
        self.parallel = self._thread.parallel = parallel
        self._arrays = LoopArrays(max_nbytes)
        with self._lock:
            start: dict[str, Any] = {"initializer": initializer, "initargs": initargs} if initializer else {}
            if self._pool is None:
                options: dict[str, Any] = {"max_workers": n_jobs if n_jobs and n_jobs > 0 else None}
                self._pool_options = options | self._options | start
                self._pool, self._start = _spare.executor(self._pool_options), start
                self._has_failed = False
            elif any(value is not self._start.get(name) for name, value in start.items()):
                raise ValueError("this loop uses workers that have started already: pass the initializer to their executor")
            self._loops += 1
        try:
            self._pool._dispatcher.title = loop_name(parallel)
            self._size = self._pool.start()
        except BaseException:
            self._has_failed = True
            self.terminate()
            raise
        return self.effective_n_jobs(n_jobs)

    def start_call(self) -> None:
        """The program may have changed its arrays since the last loop."""
        self._arrays.clear()

    stop_call = start_call

    def compute_batch_size(self) -> int:
        """Sizes batches by their time on the worker. joblib uses the round trip, which would end batching just when that is slow."""
        return self._batch_size

    def _observe(self, calls: int, future: Future[Any]) -> None:
        self._futures.discard(future)
        if isinstance(future, TimedFuture) and future.cost:
            self._batch_size = next_size(self._batch_size, calls, future.cost)

    def submit(self, func: BatchedCalls, callback: Callable[[Future[Any]], object] | None = None) -> Future[Any]:
        if (executor := self._pool) is None:
            raise RuntimeError("the parallel loop has ended")
        future: Future[Any] = executor._submit(func, (), {}, self._arrays)
        self._futures.add(future)
        future.add_done_callback(functools.partial(self._observe, len(func)))
        if callback:
            future.add_done_callback(callback)
        return future

    def retrieve_result_callback(self, future: Future[Any]) -> object:
        return Future.result(future)  # Leaves the warnings to the loop's own thread.

    @contextlib.contextmanager
    def retrieval_context(self) -> Iterator[None]:
        executor = self._pool
        parallel = getattr(self._thread, "parallel", None)
        try:
            with growing(parallel, lambda: executor._dispatcher.workers) if parallel and executor else contextlib.nullcontext():
                yield
        finally:
            if executor:
                executor._dispatcher.notices.show()

    def abort_everything(self, ensure_ready: bool = True) -> None:
        self._has_failed = True
        for future in self._futures.copy():
            future.cancel()
        with self._lock:
            if not (ensure_ready and self._owns_executor and self._loops == 1 and self._pool):
                return
            # As with loky, the next loop of a `with Parallel()` block does not wait for the calls of the failed one.
            executor, self._pool = self._pool, Executor(**self._pool_options)
        executor.terminate_workers()

    def terminate(self) -> None:
        self._batch_size = 1
        with self._lock:
            self._loops = max(0, self._loops - 1)
            if self._loops or not self._owns_executor or self._pool is None:
                return
            executor, self._pool = self._pool, None
        if self._has_failed or self._futures:
            executor.terminate_workers()
        else:
            _spare.keep(executor, self._pool_options)


joblib.register_parallel_backend("coterie", CoterieBackend)
