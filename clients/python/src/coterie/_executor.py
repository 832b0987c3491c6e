"""A `concurrent.futures.Executor` whose calls run on the cluster."""

from __future__ import annotations

import _thread
import atexit
import concurrent.futures
import contextlib
import functools
import itertools
import os
import sys
import weakref
from collections.abc import Callable, Iterable, Iterator, Mapping
from concurrent.futures import Future
from multiprocessing.context import BaseContext
from typing import Any, ParamSpec, TypeVar, cast

from ._cluster import Cluster, connect
from ._errors import check_process
from ._files._archive import StrPath
from ._files._written import Output
from ._pools._batching import TimedFuture
from ._pools._dispatcher import Dispatcher
from ._pools._ordered import OrderedResults, progress_bar
from ._pools._submission import Submission
from ._replies._notices import Notices
from ._shipping._environment import Environment
from ._shipping._options import WorkerOptions
from ._shipping._packing import PackedFunction, Sharing
from ._state import _spawn
from ._state._values import Part
from ._worker._calls import map_chunk

P = ParamSpec("P")
T = TypeVar("T")

#: Whether the program's exit waits for the calls of each unfinished dispatcher. Their executors may have been collected.
_active: dict[Dispatcher, bool] = {}


class _Future(TimedFuture[T]):
    """Shows the executor's warnings with its result. Raises in a forked child, where no thread would ever finish it."""

    process: int
    notices: Notices

    def result(self, timeout: float | None = None) -> T:
        if self.process != os.getpid() and not self.done():
            check_process(self.process)
        try:
            return super().result(timeout)
        finally:
            self.notices.show()

    def exception(self, timeout: float | None = None) -> BaseException | None:
        if self.process != os.getpid() and not self.done():
            check_process(self.process)
        try:
            return super().exception(timeout)
        finally:
            self.notices.show()


@atexit.register
def _finish_at_exit() -> None:
    has_failed = getattr(sys, "last_value", None) is not None
    for dispatcher, waits in _active.copy().items():
        dispatcher.shut_down(wait=True) if waits and not has_failed else dispatcher.terminate()


def _on_collected(dispatcher: Dispatcher) -> None:
    """The collector may have interrupted a thread that holds any lock, even one of `threading`, so a bare thread does the work."""
    if not dispatcher.is_shut_down:
        with contextlib.suppress(RuntimeError):  # The interpreter exits, which ends the dispatcher too.
            _thread.start_new_thread(dispatcher.shut_down, (False,))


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
        # The released signature names each option, so this cannot take `**options` as `Cluster.map` does.
        options = cast(WorkerOptions, {name: value for name, value in locals().items() if name in WorkerOptions.__optional_keys__})
        if idle_timeout <= 0:
            raise ValueError("idle_timeout must be greater than 0")
        _spawn.check_guard()
        script = _spawn.Script.find() if self._is_spawning(mp_context, max_tasks_per_child) else None
        self._environment = Environment(
            options, returns_files=out is not None, out=out, script=script, calls_per_process=max_tasks_per_child
        )
        self._packer, self._has_fixed_size = self._environment.packer, max_workers is not None
        output = None if out is None else Output(out)
        self._cluster = cluster if isinstance(cluster, Cluster) else connect(cluster)
        self._owns_cluster = self._cluster is not cluster
        connection = self._cluster

        def finish(dispatcher: Dispatcher) -> None:
            """Must not refer to the executor, which could then not be collected."""
            if connection is not cluster:
                connection.close()
            del _active[dispatcher]

        self._dispatcher = Dispatcher(self._environment, connection._transport, options, output, idle_timeout, finish)
        self._process = self._dispatcher.process
        self._last_function: Part = b""
        self._last_definitions: Part = b""
        _active[self._dispatcher] = self._waits_at_exit
        weakref.finalize(self, _on_collected, self._dispatcher).atexit = False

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

    def start(self) -> int:
        """Starts the workers now instead of with the first call, waits until one is ready, and returns how many there are."""
        check_process(self._process)
        if not self._dispatcher.has_replies:
            self.submit(int).result()
        return self._dispatcher.workers

    @property
    def _max_workers(self) -> int:
        """Dask reads this attribute of the standard executors, and submits that many calls at a time."""
        return self._dispatcher.workers if self._has_fixed_size or self._dispatcher.is_shut_down else self.start()

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        if kind is not None and not issubclass(kind, Exception):
            return self.terminate_workers()
        if kind is not None and issubclass(kind, TimeoutError | concurrent.futures.TimeoutError):
            self._dispatcher.shut_down(wait=True, waits_offline=False)
        self.shutdown()

    def submit(self, fn: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> Future[T]:
        """Pickles the call now, so later changes to its arguments do not affect it."""
        return self._submit(fn, args, kwargs)

    def map(
        self,
        fn: Callable[..., T],
        *iterables: Iterable[Any],
        timeout: float | None = None,
        chunksize: int = 1,
        buffersize: int | None = None,
        progress: bool = False,
    ) -> Iterator[T]:
        """Like the built-in `map`, with results in order. Batches are sized automatically, so quick calls need no `chunksize`.

        The calls of a chunk share one copy of `fn` and of their arguments, and fail together. `buffersize` limits how many chunks are
        submitted ahead of the results that were taken. `progress` shows a tqdm bar.
        """
        if chunksize < 1:
            raise ValueError("chunksize must be greater than 0")
        if buffersize is not None and buffersize < 1:
            raise ValueError("buffersize must be None or greater than 0")
        is_chunked, items = chunksize > 1, zip(*iterables, strict=False)
        function = self._pickle_function(functools.partial(map_chunk, fn) if is_chunked else fn)
        receiver = OrderedResults(timeout, progress_bar(iterables) if progress else None)
        submission = Submission(self._dispatcher, fn, function, receiver, chunksize)
        calls = zip(iter(lambda: tuple(itertools.islice(items, chunksize)), ())) if is_chunked else items

        def submit(count: int | None) -> None:
            for args in itertools.islice(calls, count):
                if is_chunked:
                    receiver.note_chunk(len(args[0]))
                submission.add(args, {})
            submission.flush()
            receiver.expect(submission.count)

        def abandon() -> None:
            """As in a process pool, calls that have begun continue, except after Ctrl-C."""
            receiver.abandon()
            if isinstance(sys.exc_info()[1], KeyboardInterrupt) and self._process == os.getpid():
                self._dispatcher.stop_abandoned_jobs()

        def results() -> Iterator[T]:
            taken = 0
            try:
                while taken < submission.count:
                    ready = receiver.take(taken)[::-1]
                    self._dispatcher.notices.show()
                    taken += len(ready)
                    # Each result is dropped as it is passed on, because it may be large.
                    while ready:
                        if not ready[-1][0]:
                            raise ready.pop()[1]
                        if buffersize:
                            submit(1)
                        if is_chunked:
                            yield from ready.pop()[1]
                        else:
                            yield ready.pop()[1]
            finally:
                abandon()

        try:
            submit(buffersize)
        except BaseException:
            abandon()
            raise
        return results()

    def shutdown(self, wait: bool = True, *, cancel_futures: bool = False) -> None:
        """Takes no more calls, and stops the workers after the last one. Ctrl-C during the wait stops them at once."""
        self._dispatcher.shut_down(wait, cancel_futures)

    def terminate_workers(self) -> None:
        """Cancels all calls, kills those that run, and shuts the executor down."""
        self._dispatcher.terminate()

    kill_workers = terminate_workers

    def _pickle_function(self, fn: Callable[..., object], sharing: Sharing = None) -> PackedFunction | Exception:
        check_process(self._process)
        with self._dispatcher.lock:
            self._environment.begin()
        try:
            packed = self._packer.function(fn, sharing)
        except Exception as error:
            return error
        # Equal pickles become one object, which a batch then contains only once.
        if packed.function == (last := self._last_function):
            packed.function = last
        if packed.definitions == (last := self._last_definitions):
            packed.definitions = last
        self._last_function, self._last_definitions = packed.function, packed.definitions
        return packed

    def _submit(self, fn: Callable[..., T], args: tuple[object, ...], kwargs: dict[str, Any], sharing: Sharing = None) -> Future[T]:
        future: _Future[T] = _Future()
        future.process, future.notices = self._process, self._dispatcher.notices
        submission = Submission(self._dispatcher, fn, self._pickle_function(fn, sharing), future)
        submission.add(args, kwargs)
        submission.flush()
        return future
