"""A `multiprocessing.Pool` whose tasks run on the cluster.

The base class cuts the work into tasks, and collects their results. This replaces its processes and queues with an executor.
"""

from __future__ import annotations

import contextlib
import functools
import multiprocessing.pool
import threading
import weakref
from collections.abc import Callable, Iterable
from concurrent.futures import CancelledError, Future
from multiprocessing.context import BaseContext
from typing import Any

from . import _errors, _spawn
from ._executor import Executor
from ._packing import PackedFunction

#: The number of a result object, the task's place in it, a function, and its arguments and keywords.
_Task = tuple[int, int, Callable[..., object], Iterable[Any], dict[str, Any]]
_BASE = vars(multiprocessing.pool)
#: `imap` reads no more of its input while its unfinished tasks have this many bytes, unless workers would be idle.
_AHEAD_BYTES = 256 << 20
_LEAST_TASK_BYTES = 16 << 10


class _PoolExecutor(Executor):
    _waits_at_exit = False

    @staticmethod
    def _is_spawning(context: BaseContext | None, max_tasks_per_child: int | None) -> bool:
        return _spawn.is_spawning(context)


class _Tasks:
    """Stands for the queue of tasks. It does not refer to the pool, which can therefore be collected."""

    def __init__(self, executor: Executor, results: dict[int, Any]) -> None:
        self._executor, self._results = executor, results
        #: Result objects are not safe across threads.
        self._delivering = threading.RLock()
        self._changed = threading.Condition()
        self._readers = self._unfinished = self._unfinished_bytes = self._undelivered = 0
        self._is_closed = self._is_terminated = False

    def put(self, entry: tuple[Iterable[_Task], Callable[[int], None] | None]) -> None:
        """Only `imap` has a function to set the length. Its input may be slow or endless."""
        tasks, set_length = entry
        if set_length is None:
            self._submit(tasks, is_lazy=False)
            return
        with self._changed:
            self._readers += 1
        threading.Thread(target=self._read, args=[tasks, set_length], name="coterie-input", daemon=True).start()

    def close(self) -> None:
        with self._changed:
            self._is_closed = True
            is_complete = not self._readers
        if is_complete:
            self._executor.shutdown(wait=False)

    def terminate(self) -> None:
        with self._changed:
            self._is_terminated = True
            self._changed.notify_all()
        self._executor.terminate_workers()

    def join(self) -> None:
        with self._changed:
            self._changed.wait_for(lambda: not self._readers or self._is_terminated)
        self._executor.shutdown()
        # A future is done before its callback has passed the result on.
        with self._changed:
            self._changed.wait_for(lambda: not self._undelivered or self._is_terminated)

    def _read(self, tasks: Iterable[_Task], set_length: Callable[[int], None]) -> None:
        try:
            count = self._submit(tasks, is_lazy=True)
            if not self._is_terminated:
                set_length(count)
        finally:
            with self._changed:
                self._readers -= 1
                self._changed.notify_all()
            if self._is_closed:
                self.close()

    def _has_room(self) -> bool:
        return self._unfinished_bytes < _AHEAD_BYTES or self._unfinished <= self._executor._dispatcher.workers or self._is_terminated

    def _submit(self, tasks: Iterable[_Task], is_lazy: bool) -> int:
        """Returns the number of tasks."""
        count = 0
        packed: PackedFunction | Exception | None = None
        for job, index, function, args, keywords in tasks:
            count += 1
            try:
                if function is _BASE["_helper_reraises_exception"]:  # The input has raised an exception.
                    function(*args)
                args = tuple(args)
                packed = packed or self._executor._pickle_function(function)
                timed = args[0][0] if function in (_BASE["mapstar"], _BASE["starmapstar"]) else function
                (future,) = self._executor._submit_all(timed, packed, [(args, dict(keywords))])
            except Exception as error:
                self._deliver(job, index, False, error)
            else:
                size = max(_LEAST_TASK_BYTES, future.size)
                with self._changed:
                    self._unfinished += 1
                    self._undelivered += 1
                    self._unfinished_bytes += size
                future.add_done_callback(functools.partial(self._on_done, job, index, size))
            with self._changed:
                self._changed.wait_for(lambda: not is_lazy or self._has_room())
            if self._is_terminated:
                break
        return count

    def _on_done(self, job: int, index: int, size: int, future: Future[Any]) -> None:
        with self._changed:
            self._unfinished -= 1
            self._unfinished_bytes -= size
            self._changed.notify_all()
        try:
            with contextlib.suppress(CancelledError):  # The pool was terminated.
                error = future.exception()
                if error is not None and isinstance(error.__cause__, _errors.RemoteTraceback):
                    BaseException.__setattr__(error, "__cause__", _BASE["RemoteTraceback"](str(error.__cause__)))
                self._deliver(job, index, error is None, future.result() if error is None else error)
        finally:
            with self._changed:
                self._undelivered -= 1
                self._changed.notify_all()

    def _deliver(self, job: int, index: int, is_success: bool, value: object) -> None:
        with self._delivering:
            if not self._is_terminated and job in self._results:
                self._results[job]._set(index, (is_success, value))


class Pool(multiprocessing.pool.Pool):
    """Has the interface of `multiprocessing.Pool`, with by default one process for each core of the cluster.

    With a `spawn` or `forkserver` context, each worker imports the script. Further keywords are options of `Executor`.
    """

    def __init__(
        self,
        processes: int | None = None,
        initializer: Callable[..., object] | None = None,
        initargs: Iterable[object] = (),
        maxtasksperchild: int | None = None,
        context: BaseContext | None = None,
        **options: Any,
    ) -> None:
        self._state = _BASE["INIT"]
        if processes is not None and processes < 1:
            raise ValueError("processes must be greater than 0")
        if maxtasksperchild is not None and (not isinstance(maxtasksperchild, int) or maxtasksperchild < 1):
            raise ValueError("maxtasksperchild must be an integer greater than 0, or None")
        if initializer is not None and not callable(initializer):
            raise TypeError("initializer must be callable")
        self._executor = _PoolExecutor(processes, context, initializer, initargs, max_tasks_per_child=maxtasksperchild, **options)
        self._cache: dict[int, Any] = {}
        self._taskqueue = _Tasks(self._executor, self._cache)
        weakref.finalize(self, self._taskqueue.close).atexit = False
        self._state = _BASE["RUN"]

    @property
    def _processes(self) -> int:
        """Libraries read this attribute of the standard pool. Unless it was given, it is known only once workers have started."""
        return self._executor._max_workers

    @property
    def _pool(self) -> range:
        """The base class sizes chunks by its length."""
        return range(self._processes)

    def __repr__(self) -> str:
        return f"<coterie.Pool state={self._state}>"

    def close(self) -> None:
        if self._state == _BASE["RUN"]:
            self._state = _BASE["CLOSE"]
            self._taskqueue.close()

    def terminate(self) -> None:
        self._state = _BASE["TERMINATE"]
        self._taskqueue.terminate()

    def join(self) -> None:
        if self._state == _BASE["RUN"]:
            raise ValueError("the pool is still running: call close() or terminate() first")
        self._taskqueue.join()
