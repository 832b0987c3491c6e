"""A `multiprocessing.Pool` whose tasks run on the cluster.

The base class cuts the work into tasks, and collects their results. This replaces its processes and queues with an executor.
"""

from __future__ import annotations

import contextlib
import functools
import itertools
import multiprocessing.pool
import queue
import threading
import weakref
from collections.abc import Callable, Iterable, Iterator
from multiprocessing.context import BaseContext
from typing import Any

from . import _errors
from ._executor import Executor
from ._jobs._titles import function_name
from ._pools._batching import Result
from ._pools._pool_results import PoolResults
from ._pools._submission import Submission
from ._state import _spawn
from ._worker._calls import run_chunk

#: The number of a result object, the task's place in it, a function, and its arguments and keywords.
_Task = tuple[int, int, Callable[..., Any], Any, dict[str, Any]]
_BASE = vars(multiprocessing.pool)
#: `imap` reads no more of its input while its unfinished tasks have this many bytes, unless workers would be idle.
_AHEAD_BYTES = 256 << 20
_LEAST_TASK_BYTES = 16 << 10
_MAPPERS = _BASE["mapstar"], _BASE["starmapstar"]
_DELIVERY_POLL_SECONDS = 0.05


class _PoolExecutor(Executor):
    _waits_at_exit = False

    @staticmethod
    def _is_spawning(context: BaseContext | None, max_tasks_per_child: int | None) -> bool:
        return _spawn.is_spawning(context)


class _Feed:
    """Submits the tasks of one of the pool's result objects, and is their `Receiver`. It takes the first task."""

    def __init__(self, tasks: _Tasks, task: _Task, is_iterated: bool = False) -> None:
        self._is_iterated = is_iterated
        #: The number of items in each unfinished chunk, by its place.
        self._chunk_sizes: dict[int, int] = {}
        self._tasks, (self._job, _, function, args, _) = tasks, task
        executor, timed = tasks.executor, function
        if function in _MAPPERS:
            timed = args[0][0]
            function = functools.partial(run_chunk, function) if executor._dispatcher.call_timeout else function
        try:
            packed = executor._pickle_function(function)
        except Exception as error:
            packed = error
        self.submission = Submission(executor._dispatcher, timed, packed, self)
        #: The places of the tasks that have ended.
        self.finished: queue.SimpleQueue[range] = queue.SimpleQueue()

    def add(self, task: _Task) -> int:
        """Returns the task's size. Its errors, and those of `flush`, become results."""
        _, index, function, args, keywords = task
        try:
            if function is _BASE["_helper_reraises_exception"]:  # The input has raised an exception.
                function(*args)
            if function in _MAPPERS:
                self._chunk_sizes[index] = len(args[0][1])
            return self.submission.add(tuple(args), dict(keywords))
        except Exception as error:
            if self.submission.count == index:
                self.submission.add_failure(error)
            return 0

    def flush(self) -> None:
        with contextlib.suppress(Exception):
            self.submission.flush()

    def start(self) -> bool:
        return True

    def deliver(self, first: int, results: list[Result]) -> None:
        self.finished.put(range(first, first + len(results)))
        self._tasks.deliver(self._job, first, [self._checked(index, result) for index, result in enumerate(results, first)])

    def _checked(self, index: int, result: Result) -> Result:
        """Turns a call's `StopIteration` into an error. It would end the chunk or the user's loop, and drop the remaining items."""
        (is_success, value), size = result, self._chunk_sizes.pop(index, 0)
        if (size and len(value) < size) if is_success else (self._is_iterated and isinstance(value, StopIteration)):
            error = RuntimeError("the mapped function raised StopIteration; catch that in the function")
            error.__cause__ = None if is_success else value
            return False, error
        return result


class _Tasks:
    """Stands for the base class's queue of tasks. It does not refer to the pool, which can therefore be collected."""

    def __init__(self, executor: Executor, results: dict[int, Any]) -> None:
        self.executor, self._results = executor, results
        #: Result objects are not safe across threads.
        self._delivering = threading.RLock()
        self._changed = threading.Condition()
        #: The threads that read the input of an `imap`.
        self._readers = 0
        self._is_closed = self._is_terminated = False

    def put(self, entry: tuple[Iterable[_Task], Callable[[int], None] | None]) -> None:
        """Only `imap` has a function to set the length. Its input may be slow or endless, so a thread reads it."""
        tasks, set_length = iter(entry[0]), entry[1]
        if set_length:
            with self._changed:
                self._readers += 1
            threading.Thread(target=self._read, args=[tasks, set_length], name="coterie-input", daemon=True).start()
        elif first := next(tasks, None):
            feed = _Feed(self, first)
            for task in itertools.chain([first], tasks):
                feed.add(task)
            feed.flush()

    def close(self) -> None:
        with self._changed:
            self._is_closed = True
            is_complete = not self._readers
        if is_complete:
            self.executor.shutdown(wait=False)

    def terminate(self) -> None:
        with self._changed:
            self._is_terminated = True
            self._changed.notify_all()
        for result in self._results.copy().values():
            waiter = result._cond if isinstance(result, _BASE["IMapIterator"]) else result._event
            waiter.wait = functools.partial(self._wait_after_termination, functools.partial(type(waiter).wait, waiter))
        self.executor.terminate_workers()

    def _wait_after_termination(self, wait: Callable[[float], bool], timeout: float | None = None) -> bool:
        """Refuses to wait for ever. The result stays unfinished, because programs use `ready()` to pick the finished ones."""
        if timeout is not None:
            return wait(timeout)
        # A result whose callback has terminated the pool is still being delivered.
        while not self._delivering.acquire(blocking=False):
            if wait(_DELIVERY_POLL_SECONDS):
                return True
        self._delivering.release()
        if wait(0):
            return True
        raise RuntimeError("the pool was terminated without this result; wait inside the `with` block, or call close() and join()")

    def join(self) -> None:
        with self._changed:
            self._changed.wait_for(lambda: not self._readers or self._is_terminated)
        self.executor.shutdown()

    def _read(self, tasks: Iterator[_Task], set_length: Callable[[int], None]) -> None:
        try:
            first = next(tasks, None)
            count = self._submit_lazily(_Feed(self, first, is_iterated=True), itertools.chain([first], tasks)) if first else 0
            if not self._is_terminated:
                set_length(count)
        finally:
            with self._changed:
                self._readers -= 1
                self._changed.notify_all()
            if self._is_closed:
                self.close()

    def _submit_lazily(self, feed: _Feed, tasks: Iterator[_Task]) -> int:
        """Returns the number of tasks. Another thread flushes them, because the input may wait for the result of an earlier one."""

        def flush() -> None:
            while has_tasks.get():
                feed.flush()

        has_tasks: queue.SimpleQueue[bool] = queue.SimpleQueue()
        threading.Thread(target=flush, name="coterie-input", daemon=True).start()
        sizes, ahead = dict[int, int](), 0
        try:
            for index, task in enumerate(tasks):
                sizes[index] = max(_LEAST_TASK_BYTES, feed.add(task))
                ahead += sizes[index]
                if has_tasks.empty():
                    has_tasks.put(True)
                while ahead >= _AHEAD_BYTES and len(sizes) > self.executor._dispatcher.workers:
                    ahead -= sum(map(sizes.pop, feed.finished.get()))
                if self._is_terminated:
                    break
        finally:
            has_tasks.put(False)
            feed.flush()
        return feed.submission.count

    def deliver(self, job: int, first: int, results: list[Result]) -> None:
        with self._delivering:
            for index, (is_success, value) in enumerate(results, first):
                if self._is_terminated or (result := self._results.get(job)) is None:
                    return
                if not is_success and isinstance(value.__cause__, _errors.RemoteTraceback):
                    BaseException.__setattr__(value, "__cause__", _BASE["RemoteTraceback"](str(value.__cause__)))
                try:
                    result._set(index, (is_success, value))
                except BaseException as error:
                    # A callback has raised. The base class would leave the result unfinished, and `get` would wait for ever.
                    _errors.log.exception("coterie: a callback of the pool has failed")
                    del self._results[job]
                    result._success, result._value, result._pool = False, error, None
                    result._event.set()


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
        # The standard pool starts its processes here. If pickling fails, the first call tries again and reports the error.
        with contextlib.suppress(Exception):
            self._executor._environment.copy_initializer()
        self._cache = PoolResults(self._executor._dispatcher.notices)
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

    def _map_async(self, func: Callable[..., object], *args: Any, **keywords: Any) -> Any:
        """The base class asks for the number of workers, which starts their job, before it submits the function."""
        self._executor._dispatcher.title = function_name(func)
        return _BASE["Pool"]._map_async(self, func, *args, **keywords)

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
