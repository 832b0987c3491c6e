"""A `concurrent.futures.Executor` whose calls run on the cluster."""

from __future__ import annotations

import atexit
import concurrent.futures
import functools
import itertools
import os
import pickle
import sys
import threading
import time
from collections import defaultdict, deque
from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping
from concurrent.futures import BrokenExecutor, CancelledError, Future
from typing import Any, ParamSpec, TypeVar

from . import _outcomes
from ._archive import StrPath
from ._batching import Backlog, Call, target_seconds
from ._cluster import Cluster, connect
from ._environment import Environment
from ._errors import WorkerCrashed
from ._jobs import ShardResult, placement
from ._lane import RESULT_THREAD, Lane
from ._modules import Code
from ._packing import PackedFunction, Packer
from ._progress import Progress
from ._protocol import FRAME, STREAM_BYTES, Batch, Kind, Reply, decode_outcomes, encode

P = ParamSpec("P")
T = TypeVar("T")

#: Batches on their way for each worker: one runs while the others are being stored.
_BATCHES_PER_WORKER = 3
#: What a frame's length can express, less room for the rest of the message.
_MAX_BYTES = (4 << 30) - (8 << 20)
#: A map collects calls for this long before it hands them over, so that a slow iterable does not keep the workers waiting.
_COLLECT_SECONDS = 0.01

_active: set[Executor] = set()


def _check_process(owner: int) -> None:
    if owner != os.getpid():
        raise BrokenExecutor(f"the executor belongs to process {owner}, and does not work after a fork: create one in this process")


class _Future(Future[T]):
    """Raises in a forked child, where no thread would ever finish it."""

    process: int

    def result(self, timeout: float | None = None) -> T:
        if self.process != os.getpid() and not self.done():
            _check_process(self.process)
        return super().result(timeout)

    def exception(self, timeout: float | None = None) -> BaseException | None:
        if self.process != os.getpid() and not self.done():
            _check_process(self.process)
        return super().exception(timeout)


@atexit.register
def _finish_at_exit() -> None:
    has_failed = getattr(sys, "last_value", None) is not None
    for executor in list(_active):
        executor.terminate_workers() if has_failed else executor.shutdown()


def _for_a_moment(items: Iterator[T]) -> Iterator[T]:
    end = time.monotonic() + _COLLECT_SECONDS
    for item in items:
        yield item
        if time.monotonic() > end:
            return


def _cost_key(function: object) -> Hashable:
    function = getattr(function, "func", function)
    return getattr(function, "__code__", None) or f"{type(function)} {getattr(function, '__qualname__', '')}"


class Executor(concurrent.futures.Executor):
    """Runs calls on long-lived workers, by default one for each core of the cluster.

    A call may run more than once if a node fails. Times are in seconds.

    Args:
        max_workers: run exactly this many workers, whatever else runs on the nodes.
        cluster: a connection, or a name or URL for `connect`.
        requirements: lines of a pip requirements file and paths of wheels, or the path of such a file. Each worker installs them.
        image: the workers' root file system, instead of the host's.
        python: the interpreter on the nodes.
        workdir: a project to ship as the working directory, except what git ignores.
        files: more files and folders to ship.
        env: environment variables for the workers.
        initializer: called with `initargs` once in each worker process, before its first call.
        call_timeout: a call that runs longer is killed, and raises `TimeoutError`.
        idle_timeout: the workers stop after this long without a call. The next call starts new ones.
        on: tags of the nodes that may run workers.
        cpus: cores that each worker reserves.
        memory: bytes that each worker reserves and may use.
        copies: nodes that must have stored each batch and its results.
    """

    def __init__(
        self,
        max_workers: int | None = None,
        *,
        cluster: Cluster | str | None = None,
        requirements: StrPath | Iterable[StrPath] = (),
        image: str | None = None,
        python: str | None = None,
        workdir: StrPath | None = None,
        files: Iterable[StrPath] = (),
        env: Mapping[str, str] | None = None,
        initializer: Callable[..., object] | None = None,
        initargs: Iterable[object] = (),
        call_timeout: float | None = None,
        idle_timeout: float = 600,
        on: Mapping[str, str] | None = None,
        cpus: float | None = None,
        memory: int | None = None,
        copies: int | None = None,
    ) -> None:
        for name, value in (("max_workers", max_workers), ("call_timeout", call_timeout), ("idle_timeout", idle_timeout), ("cpus", cpus)):
            if value is not None and value <= 0:
                raise ValueError(f"{name} must be greater than 0")
        self._process, self._packer = os.getpid(), Packer()
        #: Until the first call, which is when a process pool forks.
        self._initializer = None if initializer is None else (initializer, tuple(initargs))
        self._environment = Environment(
            workdir=workdir,
            files=files,
            requirements=requirements,
            python=python,
            env=env or {},
            cpus=cpus or 1,
            has_initializer=initializer is not None,
        )
        self._options = placement(image, on, cpus, memory, max_workers) | {"env": self._environment.variables, "copies": copies}
        self._cluster = cluster if isinstance(cluster, Cluster) else connect(cluster)
        self._owns_cluster = self._cluster is not cluster
        self._call_timeout, self._idle_timeout = call_timeout, idle_timeout
        self._lock = threading.RLock()
        self._backlog = Backlog()
        self._lanes: list[Lane] = []
        self._workers = max_workers or 1
        #: The version of the user's modules that the open lanes run.
        self._code: Code | None = None
        self._last_function = self._last_definitions = b""
        self._warned: set[str] = set()
        self._has_replies = self._is_shut_down = self._is_terminated = False
        self._has_finished = threading.Event()
        _active.add(self)

    def start(self) -> int:
        """Starts the workers now instead of with the first call, waits until one is ready, and returns how many there are."""
        _check_process(self._process)
        if not self._has_replies:
            self.submit(int).result()
        return self._workers

    @property
    def _max_workers(self) -> int:
        """Dask reads this attribute of the standard executors, and submits that many calls at a time."""
        return self._workers if self._options["parallel"] or self._is_shut_down else self.start()

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        self.terminate_workers() if kind is not None and not issubclass(kind, Exception) else self.shutdown()

    def submit(self, fn: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> Future[T]:
        """Pickles the call now, so later changes to its arguments do not affect it."""
        return self._submit_all(fn, self._pickle_function(fn), [(args, kwargs)])[0]

    def map(
        self,
        fn: Callable[..., T],
        *iterables: Iterable[Any],
        timeout: float | None = None,
        chunksize: int = 1,
        buffersize: int | None = None,
        progress: bool = False,
    ) -> Iterator[T]:
        """Like the built-in `map`, with results in order. Batches are sized automatically, so `chunksize` is ignored.

        `buffersize` limits how many calls are submitted ahead of the results that were taken. `progress` shows a tqdm bar.
        """
        if buffersize is not None and buffersize < 1:
            raise ValueError("buffersize must be None or greater than 0")
        deadline = None if timeout is None else time.monotonic() + timeout
        function = self._pickle_function(fn)
        bar = Progress(iterables) if progress else None
        items: Iterator[tuple[tuple[object, ...], dict[str, object]]] = ((args, {}) for args in zip(*iterables, strict=False))
        futures: deque[Future[T]] = deque()

        def submit_more(count: int | None) -> bool:
            new = self._submit_all(fn, function, itertools.islice(items, count) if count else _for_a_moment(items))
            futures.extend(new)
            if bar:
                bar.watch(new)
            return bool(new)

        def abandon() -> None:
            for future in reversed(futures):
                future.cancel()
            if bar:
                bar.close(unfinished=sum(not future.done() or future.cancelled() for future in futures))

        def results() -> Iterator[T]:
            try:
                while futures:
                    futures[0].result(None if deadline is None else deadline - time.monotonic())
                    if buffersize:
                        submit_more(1)
                    yield futures.popleft().result()
            finally:
                abandon()

        try:
            while submit_more(buffersize) and not buffersize:
                pass
        except BaseException:
            abandon()
            raise
        return results()

    def shutdown(self, wait: bool = True, *, cancel_futures: bool = False) -> None:
        """Takes no more calls, and stops the workers after the last one. Ctrl-C during the wait stops them at once."""
        if self._process != os.getpid():
            return  # The workers are the parent's.
        with self._lock:
            self._is_shut_down = True
            calls = self._backlog.take_all() if cancel_futures else []
            self._backlog.put_back([call for call in calls if call.was_sent])
        _fail([call for call in calls if not call.was_sent], CancelledError())
        self._dispatch()
        try:
            # A future's callback would wait for itself.
            if wait and threading.current_thread().name != RESULT_THREAD:
                self._has_finished.wait()
        except KeyboardInterrupt:
            if not self._is_terminated:
                self.terminate_workers()
            raise

    def terminate_workers(self) -> None:
        """Cancels all calls, kills those that run, and shuts the executor down."""
        if self._process != os.getpid():
            return
        with self._lock:
            self._is_shut_down = self._is_terminated = True
            for lane in self._lanes:
                lane.stop(CancelledError("the executor was terminated"))
        self.shutdown(cancel_futures=True)

    def _pickle_function(self, fn: Callable[..., object]) -> PackedFunction | Exception:
        _check_process(self._process)
        with self._lock:
            if self._initializer:
                self._environment.set_initializer(encode(self._packer.initializer(*self._initializer)))
                self._initializer = None
        try:
            packed = PackedFunction(self._packer, fn)
        except Exception as error:
            return error
        # Calls that share the object share one copy in their batch.
        if packed.function == (last := self._last_function):
            packed.function = last
        if packed.definitions == (last := self._last_definitions):
            packed.definitions = last
        self._last_function, self._last_definitions = packed.function, packed.definitions
        return packed

    def _submit_all(
        self, fn: Callable[..., T], function: PackedFunction | Exception, arguments: Iterable[tuple[tuple[object, ...], dict[str, Any]]]
    ) -> list[Future[T]]:
        _check_process(self._process)
        futures: list[Future[T]] = []
        calls, key = [], _cost_key(fn)
        for item in arguments:
            future: _Future[T] = _Future()
            future.process = self._process
            futures.append(future)
            try:
                if isinstance(function, Exception):
                    raise function.with_traceback(None)
                call = Call(future, key, function.function, *function.call(item))
                if call.size > _MAX_BYTES:
                    raise ValueError("the pickled call exceeds 4 GiB: ship the data with files=")
                calls.append(call)
            except Exception as error:
                future.set_exception(error)
        if not futures:
            return []
        with self._lock:
            if self._is_shut_down:
                raise RuntimeError("cannot schedule new futures after shutdown")
            code = self._environment.modules.snapshot()
            for call in calls:
                call.code = code
            self._backlog.add(calls)
        self._dispatch()
        return futures

    def _dispatch(self) -> None:
        """Sends batches while there is room for them, and finishes a shutdown."""
        failed: list[Call] = []
        error: BaseException = CancelledError("the executor was terminated")
        with self._lock:
            room = _BATCHES_PER_WORKER * self._workers - sum(len(lane.unanswered) for lane in self._lanes)
            while room > 0 and not self._is_terminated and (calls := self._backlog.take_batch(self._workers)):
                try:
                    self._send(calls)
                except RuntimeError as problem:  # No thread can start, as while the interpreter exits.
                    failed, error = calls + self._backlog.take_all(), problem
                room -= 1
            if self._is_terminated:
                failed = self._backlog.take_all()
        _fail(failed, error)
        with self._lock:
            if not self._is_shut_down or self._backlog or any(lane.is_busy for lane in self._lanes):
                return
            for lane in self._lanes:
                lane.close()
            if not self._lanes and not self._has_finished.is_set():
                if self._owns_cluster:
                    self._cluster.close()
                _active.discard(self)
                self._has_finished.set()

    def _send(self, calls: list[Call]) -> None:
        is_single = calls[0].has_large_result or calls[0].size > STREAM_BYTES
        code = calls[0].code
        assert code is not None
        if not is_single and code is not self._code:
            # A job's files are fixed, so a module that was imported or reloaded since needs a new job.
            self._code = code
            for old in self._lanes:
                old.close()
        lane = None if is_single else next((lane for lane in self._lanes if lane.is_open), None)
        if lane is None:
            transport, tree = self._cluster._transport, functools.partial(self._environment.tree, code)
            lane = Lane(self, self._lock, transport, self._options, tree, self._idle_timeout, is_single)
            self._lanes.append(lane)
        parts = [(call.definitions, call.function, call.arguments) for call in calls]
        budget, room = 3 * target_seconds(calls[0]), _MAX_BYTES if is_single else STREAM_BYTES
        lane.send(calls, encode(Batch(parts, budget, self._call_timeout, room)))

    def _on_workers(self, count: int) -> None:
        self._workers = max(1, count)
        self._dispatch()

    def _on_result(self, calls: list[Call], result: ShardResult, is_single: bool) -> None:
        if not result.ok:
            return self._on_lost(calls, result)
        reply: Reply = pickle.loads(memoryview(result.output)[FRAME.size if is_single else 0 :])
        self._has_replies = True
        answered, again, times = [], [], defaultdict(list)
        outcomes = list(decode_outcomes(reply.outcomes))
        for call, outcome in zip(calls, outcomes, strict=False):
            times[call.key].append(outcome.seconds)
            if outcome.kind == Kind.TOO_LARGE and not is_single:
                call.is_alone = call.has_large_result = True
                again.append(call)
            else:
                answered.append((call, outcome))
        with self._lock:
            for key, seconds in times.items():
                self._backlog.observe(key, sum(seconds) / len(seconds))
            self._backlog.put_back(again + calls[len(outcomes) :])
        _outcomes.show_output(reply)
        _outcomes.show_notes(reply.notes, self._warned)
        _outcomes.check_versions(reply.versions, result.node, self._warned)
        _outcomes.check_files(result.discarded, result.node, self._warned)
        for call, outcome in answered:
            _outcomes.settle(call.future, outcome, result.node, self._call_timeout)

    def _on_lost(self, calls: list[Call], result: ShardResult) -> None:
        """The whole worker died on every attempt, as when its pod runs out of memory. Single calls show which one is at fault."""
        if len(calls) == 1:
            return _fail(calls, WorkerCrashed(f"the worker on {result.node} failed: {result.error}\n{result.stderr[-2000:]}".rstrip()))
        for call in calls:
            call.is_alone = True
        with self._lock:
            self._backlog.put_back(calls)

    def _on_unanswered(self, calls: list[Call], error: BaseException | None, is_single: bool) -> None:
        with self._lock:
            if error is None:
                return self._backlog.put_back(calls)
            if calls and not is_single:
                calls += self._backlog.take_all()
        _fail(calls, error)

    def _on_end(self, lane: Lane) -> None:
        with self._lock:
            self._lanes.remove(lane)
        self._dispatch()


def _fail(calls: list[Call], error: BaseException) -> None:
    for call in calls:
        if not call.was_sent and isinstance(error, CancelledError):
            call.future.cancel()
        if (call.was_sent or call.future.set_running_or_notify_cancel()) and not call.future.done():
            call.future.set_exception(error)
