"""A `concurrent.futures.Executor` whose calls run on the cluster."""

from __future__ import annotations

import atexit
import concurrent.futures
import itertools
import os
import sys
import threading
import time
from collections import deque
from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping
from concurrent.futures import BrokenExecutor, Future
from multiprocessing.context import BaseContext
from typing import Any, ParamSpec, TypeVar, cast

from . import _spawn
from ._archive import StrPath
from ._batching import Call, TimedFuture
from ._cluster import Cluster, connect
from ._dispatcher import MAX_CALL_BYTES, Dispatcher
from ._environment import Environment
from ._lane import RESULT_THREAD
from ._options import WorkerOptions
from ._packing import PackedFunction, Sharing
from ._progress import Progress
from ._values import Part, total_size
from ._written import Output

P = ParamSpec("P")
T = TypeVar("T")

#: A map collects calls for this long before it hands them over, so that a slow iterable does not keep the workers waiting.
_COLLECT_SECONDS = 0.01

_active: set[Executor] = set()


def _check_process(owner: int) -> None:
    if owner != os.getpid():
        raise BrokenExecutor(f"the executor belongs to process {owner}, and does not work after a fork: create one in this process")


class _Future(TimedFuture[T]):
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
        executor.terminate_workers() if has_failed or not executor._waits_at_exit else executor.shutdown()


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
        mp_context: with a `spawn` or `forkserver` context, each worker imports the script, and functions travel by name.
        max_tasks_per_child: a worker process is replaced after this many calls. It implies `spawn`.
        cluster: a connection, or a name or URL for `connect`.
        packages: installed packages to ship, besides those that the calls are seen to need.
        requirements: lines of a pip requirements file and paths of wheels, or the path of such a file. Nodes install them.
        image: the workers' root file system, instead of the host's.
        python: the interpreter on the nodes.
        workdir: a project to ship as the working directory, except what git ignores.
        files: more files and folders to ship.
        here: run calls in this shared directory, or with True in the current one, as your own user.
        out: a folder that receives what calls write into their working directory.
        env: environment variables for the workers, besides those that this program has set.
        initializer: called with `initargs` once in each worker process, before its first call.
        call_timeout: a call that runs longer is killed, and raises `TimeoutError`.
        idle_timeout: the workers stop after this long without a call. The next call starts new ones.
        on: tags of the nodes that may run workers.
        cpus: cores that each worker reserves.
        gpus: GPUs that each worker has to itself.
        memory: bytes that each worker reserves and may use.
        copies: nodes that must have stored each batch and its results.
        copy_files: gives each worker a plain copy of the shipped files however large they are, so that calls can rename anything.
    """

    _waits_at_exit = True

    def __init__(
        self,
        max_workers: int | None = None,
        mp_context: BaseContext | None = None,
        initializer: Callable[..., object] | None = None,
        initargs: Iterable[object] = (),
        *,
        max_tasks_per_child: int | None = None,
        cluster: Cluster | str | None = None,
        packages: Iterable[str] = (),
        requirements: StrPath | Iterable[StrPath] = (),
        image: str | None = None,
        python: str | None = None,
        workdir: StrPath | None = None,
        files: Iterable[StrPath] = (),
        here: bool | StrPath = False,
        out: StrPath | None = None,
        env: Mapping[str, str] | None = None,
        call_timeout: float | None = None,
        idle_timeout: float = 600,
        on: Mapping[str, str] | None = None,
        cpus: float | None = None,
        gpus: int | None = None,
        memory: int | None = None,
        copies: int | None = None,
        copy_files: bool = False,
    ) -> None:
        # Released signatures name each option, so they cannot be `**options` as in `Cluster.map`.
        options = cast(WorkerOptions, {name: value for name, value in locals().items() if name in WorkerOptions.__optional_keys__})
        if idle_timeout <= 0:
            raise ValueError("idle_timeout must be greater than 0")
        _spawn.check_guard()
        script = _spawn.Script.find() if self._is_spawning(mp_context, max_tasks_per_child) else None
        self._process = os.getpid()
        self._environment = Environment(
            options, returns_files=out is not None, out=out, script=script, calls_per_process=max_tasks_per_child
        )
        self._packer, self._has_fixed_size = self._environment.packer, max_workers is not None
        output = None if out is None else Output(out)
        self._cluster = cluster if isinstance(cluster, Cluster) else connect(cluster)
        self._owns_cluster = self._cluster is not cluster
        self._dispatcher = Dispatcher(self._environment, self._cluster._transport, options, output, idle_timeout, self._finish)
        self._last_function: Part = b""
        self._last_definitions: Part = b""
        _active.add(self)

    @staticmethod
    def _is_spawning(context: BaseContext | None, max_tasks_per_child: int | None) -> bool:
        if max_tasks_per_child is None:
            return _spawn.is_spawning(context)
        if not isinstance(max_tasks_per_child, int):
            raise TypeError("max_tasks_per_child must be an integer")
        if max_tasks_per_child <= 0:
            raise ValueError("max_tasks_per_child must be greater than 0")
        if context is not None and not _spawn.is_spawning(context):
            raise ValueError("max_tasks_per_child cannot be combined with the start method fork: pass another mp_context, or none")
        return True

    def _finish(self) -> None:
        if self._owns_cluster:
            self._cluster.close()
        _active.discard(self)

    def start(self) -> int:
        """Starts the workers now instead of with the first call, waits until one is ready, and returns how many there are."""
        _check_process(self._process)
        if not self._dispatcher.has_replies:
            self.submit(int).result()
        return self._dispatcher.workers

    @property
    def _max_workers(self) -> int:
        """Dask reads this attribute of the standard executors, and submits that many calls at a time."""
        return self._dispatcher.workers if self._has_fixed_size or self._dispatcher.is_shut_down else self.start()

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
                bar.watch(list(new))
            return bool(new)

        def abandon() -> None:
            running = [future for future in reversed(futures) if not future.cancel()]
            if bar:
                bar.close(unfinished=sum(not future.done() or future.cancelled() for future in futures))
            if self._process == os.getpid():
                self._dispatcher.abandon(running, is_interrupt=isinstance(sys.exc_info()[1], KeyboardInterrupt))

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
        self._dispatcher.shut_down(cancel_futures)
        try:
            # A future's callback would wait for itself.
            if wait and threading.current_thread().name != RESULT_THREAD:
                self._dispatcher.has_finished.wait()
        except KeyboardInterrupt:
            if not self._dispatcher.is_terminated:
                self.terminate_workers()
            raise

    def terminate_workers(self) -> None:
        """Cancels all calls, kills those that run, and shuts the executor down."""
        if self._process != os.getpid():
            return
        self._dispatcher.stop_jobs()
        self.shutdown(cancel_futures=True)

    kill_workers = terminate_workers

    def _pickle_function(self, fn: Callable[..., object], sharing: Sharing = None) -> PackedFunction | Exception:
        _check_process(self._process)
        with self._dispatcher.lock:
            self._environment.begin()
        try:
            packed = self._packer.function(fn, sharing)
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
    ) -> list[_Future[T]]:
        _check_process(self._process)
        futures: list[_Future[T]] = []
        calls, key = [], _cost_key(fn)
        for item in arguments:
            future: _Future[T] = _Future()
            future.process = self._process
            futures.append(future)
            try:
                if isinstance(function, Exception):
                    raise function.with_traceback(None)
                call = Call(future, key, function.function, *function.call(item))
                call.values = self._packer.store.use(call.definitions, call.function, call.arguments)
                if call.size + total_size(call.values) > MAX_CALL_BYTES:
                    raise ValueError("the pickled call exceeds 4 GiB: ship the data with files=")
                future.size = call.own_size
                calls.append(call)
            except Exception as error:
                future.set_exception(error)
        if futures:
            self._dispatcher.add(calls)
        return futures
