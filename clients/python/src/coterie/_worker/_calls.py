"""Runs calls in a worker's child process, and turns whatever they do into outcomes."""

from __future__ import annotations

import contextlib
import errno
import multiprocessing
import os
import pickle
import sys
import time
import traceback
from collections.abc import Callable, Iterable, Iterator, Sequence
from importlib.machinery import PathFinder
from types import FunctionType
from typing import Any, TypeVar

from .. import _arrays, _refusals
from .._pickling import PLAIN_START, SHARE_NOTHING, DurablePickler, ResultPickler, dump_parts, dumps, load_parts
from .._protocol import (
    INITIALIZER,
    POD_FILES,
    SETTINGS,
    STREAM_BYTES,
    Batch,
    Bytes,
    Deferred,
    Kind,
    News,
    Raised,
    Received,
    Start,
    encode,
    encode_outcome,
)
from .._state import _definitions, _inherited, _spawn
from . import _guards, _main_module, _programs
from ._arrivals import Arrivals
from ._correction import CORRECTION, Correction
from ._imports import Imports, Originals
from ._listings import Listings
from ._looks import Looks
from ._value_files import ValueFiles, ValueMissing

T = TypeVar("T")
#: The modules that the node's interpreter has imported by itself. Their versions need no warning.
_AT_START = set(sys.modules)
#: Tells the worker's parent process that another call begins, so that `call_timeout` starts again. The worker sets it for each batch.
restart_timeout: Callable[[], None] | None = None


def _rebuild(kind: type[BaseException], args: tuple[object, ...], attributes: dict[str, object]) -> BaseException:
    error = kind.__new__(kind)
    BaseException.__setattr__(error, "args", args)
    vars(error).update(attributes)
    return error


def _pickle_exception(error: BaseException) -> bytes | None:
    # The second form is for a constructor that does not take the exception's own `args`, which is all that pickle would give it.
    for form in (error, Deferred(_rebuild, type(error), error.args, vars(error))):
        try:
            data = dumps(form)
            if str(pickle.loads(data)) == str(error) or form is not error:
                return data
        except Exception:
            continue
    return None


def _describe(error: BaseException) -> bytes:
    _refusals.forget()
    _arrays.add_remedy(error)
    frames = error.__traceback__
    modules = {frame.f_globals.get("__name__") for frame, _ in traceback.walk_tb(frames)}
    if isinstance(error, FileNotFoundError) and "multiprocessing.shared_memory" in modules:
        error.strerror = f"workers cannot open the client's SharedMemory ({SHARE_NOTHING}, and pass the data as an argument)"
        error.args = error.errno, error.strerror
    while frames and frames.tb_frame.f_code.co_filename == __file__:
        frames = frames.tb_next
    text = "".join(traceback.format_exception(type(error), error, frames))
    if isinstance(error, OSError) and error.errno == errno.EXDEV and os.path.ismount(POD_FILES):
        text += "(the shipped files are in an overlay, where folders and files in /tmp cannot be renamed: pass copy_files=True)"
    if isinstance(error, FileNotFoundError) and (advice := os.environ.get("COTERIE_VIEW_ADVICE")):
        text += f"({advice})"
    if isinstance(error, OSError) and "multiprocessing.managers" in modules:
        text += f"(workers cannot reach a multiprocessing.Manager of the client: {SHARE_NOTHING})"
    return encode(
        Raised(
            summary="".join(traceback.format_exception_only(type(error), error)).strip(),
            traceback=f"on {os.environ.get('COTERIE_NODE', 'a node')}:\n{text.rstrip()}",
            exception=_pickle_exception(error),
            missing_module=error.name if isinstance(error, ModuleNotFoundError) else None,
            missing_program=_programs.missing(error),
        )
    )


def _is_global(function: object) -> bool:
    return type(function) is FunctionType and function.__globals__.get(function.__qualname__) is function


def _run(parts: list[Any]) -> object:
    """Runs a call. `parts` are its callable and its arguments with their keywords."""
    callable_, (args, kwargs) = parts
    _definitions.shared.before_run()
    try:
        return callable_(*args, **kwargs)
    finally:
        _definitions.shared.after_run()
        _refusals.check()


def _timed(items: Iterable[T]) -> Iterator[T]:
    """Gives each item of a chunk its own `call_timeout`."""
    for item in items:
        if restart_timeout:
            restart_timeout()
        yield item


def run_chunk(mapper: Callable[[Any], list[Any]], task: tuple[Callable[..., object], Sequence[object]]) -> list[Any]:
    """Like `mapper(task)` for the `mapstar` or `starmapstar` of a `Pool`."""
    return mapper((task[0], _timed(task[1])))


def map_chunk(function: Callable[..., object], chunk: Sequence[tuple[object, ...]]) -> list[object]:
    return [function(*args) for args in _timed(chunk)]


def _initialize(path: str) -> None:
    with open(path, "rb") as file:
        (definitions, buffers), (call, call_buffers) = pickle.load(file)
    with _definitions.initializing(definitions, lambda: map(bytearray, buffers)):
        _run(load_parts(call, 2, map(bytearray, call_buffers)))


class CallRunner:
    def __init__(self, imports: Imports, start: Start) -> None:
        """Runs the initializer. If that fails, every call fails with its exception."""
        self._imports, self._pickler = imports, DurablePickler if start.is_durable else ResultPickler
        self._values = ValueFiles()
        self._parts = Correction(CORRECTION, self._load, self._values).parts if os.path.exists(CORRECTION) else self._load
        #: The definitions of the last call: as they arrived, and with their large values filled in.
        self._definitions: tuple[Received, bytes] = b"", b""
        #: The pickles of the batch's previous callable, and that callable, if it is a global function.
        self._last_global: tuple[tuple[Received, Received], object] | None = None
        self._module_count = 0
        self._load_seconds = self._copy_seconds = 0.0
        self._loop: int | None = None
        self._reported: set[str] = set()
        self._failure: bytes | None = None
        self._numpy_errors = dict(start.numpy_errors)
        self._loading = _inherited.keeping_decimal_context if start.decimal_contexts else contextlib.nullcontext
        self._calls_left = start.calls_per_process or sys.maxsize
        _definitions.shared.start()
        _main_module.replace()
        # Programs tell workers from the main process, and from each other, by this name and number.
        multiprocessing.current_process().name = f"Worker-{os.getpid()}"
        vars(multiprocessing.current_process())["_identity"] = (os.getpid(),)
        self._looks, self._listings = Looks(start), Listings(start.project)
        if start.project:
            self._looks.install()
        root = os.getcwd()
        settings, initializer = os.path.abspath(SETTINGS), os.path.abspath(INITIALIZER)
        self._arrivals = Arrivals(start.changes)
        _definitions.known_classes = start.known_classes
        _guards.install(start.reach)
        try:
            if start.here:
                sys.meta_path.insert(sys.meta_path.index(PathFinder), Originals(start.originals))
                os.chdir(start.here)
                os.environ["PWD"] = start.here
            if os.path.exists(settings):
                with open(settings, "rb") as file:
                    for setting in pickle.load(file):
                        self._arrivals.apply_setting(setting)
            self._arrivals.reach(start.reach.modules)
            _inherited.filter_warnings(start.warning_filters)
            _inherited.set_decimal_contexts(start.decimal_contexts)
            if start.script is not None:
                _spawn.import_script(start.script, root)
            if os.path.exists(initializer):
                self._looks.call = -1
                _initialize(initializer)
                self._listings.check(self._looks.listings(), "the initializer")
        except BaseException as error:
            self._failure = _describe(error)

    def _load(self, definitions: Received, function: Received, arguments: Received) -> list[Any]:
        """The callable and its arguments. A global function is not copied, so it is looked up again only if a call has rebound it."""
        if (last := self._last_global) and last[0] == (definitions, function) and _is_global(last[1]):
            if type(arguments) is bytes and arguments.startswith(PLAIN_START):
                return [last[1], pickle.loads(arguments)]
        self._last_global, began = None, time.monotonic()
        if definitions and definitions is not self._definitions[0]:
            is_same = definitions == self._definitions[0]
            self._definitions = definitions, self._definitions[1] if is_same else self._values.join(definitions)
        _definitions.install(self._definitions[1] if definitions else b"", lambda: self._values.buffers(definitions))
        installed, module_count = time.monotonic(), len(sys.modules)
        parts = load_parts(self._values.join(function, arguments), 2, self._values.buffers(function, arguments))
        self._load_seconds += (now := time.monotonic()) - began
        if len(sys.modules) == module_count:  # An import is not repeated.
            self._copy_seconds += now - installed
        self._last_global = ((definitions, function), parts[0]) if _is_global(parts[0]) else None
        return parts

    def _call(self, definitions: Received, function: Received, arguments: Received, modules: Sequence[str]) -> list[Bytes]:
        with self._loading():
            parts = self._parts(definitions, function, arguments)
        _inherited.set_numpy_errors(self._numpy_errors, modules)
        try:
            value = _run(parts)
        finally:
            self._arrivals.check(function, parts)
        del parts
        if self._looks.has_listings:
            self._listings.check(self._looks.listings(), "the call")
        try:
            return dump_parts(value, self._pickler)
        except Exception as error:
            raise pickle.PicklingError(f"cannot pickle the result, of type {type(value).__qualname__}: {error}") from None

    def run(self, batch: Batch) -> Iterator[tuple[list[Bytes], bool]]:
        """Runs the batch's first call, and further ones while time and room last.

        Yields each encoded outcome, and whether it is a value that another call follows.
        """
        began = last = time.monotonic()
        used = 0
        self._values.receive(batch)
        if batch.loop != self._loop and self._loop is not None:
            _definitions.forget()
        self._loop, self._last_global = batch.loop, None
        if batch.reach:
            _guards.install(batch.reach)
            with self._loading():
                self._arrivals.reach(batch.reach.modules)
        for number, call in enumerate(batch.calls, 1):
            self._looks.call = number - 1
            try:
                kind, payload = (Kind.RAISED, [self._failure]) if self._failure else (Kind.VALUE, self._call(*call, batch.modules))
            except ValueMissing:
                kind, payload = Kind.NEEDS_VALUES, [b" a call has removed files of the job"]
            except BaseException as error:
                kind, payload = Kind.RAISED, [_describe(error)]
            if sum(map(len, payload)) > batch.room - used:
                kind, payload = Kind.TOO_LARGE, []
            now = time.monotonic()
            outcome = encode_outcome(kind, now - last, payload)
            used, last = used + sum(map(len, outcome)), now
            self._calls_left -= 1
            # The next result should still fit, so the batch ends long before the reply is full.
            is_last = now - began > batch.budget or used > min(batch.room, STREAM_BYTES) // 8 or not self._calls_left
            # A durable map stores a listing with the call that has made it.
            yield outcome, kind == Kind.VALUE and not is_last and number < len(batch.calls) and not self._looks.has_listings
            if is_last:
                return

    def news(self) -> News:
        looks, removed, uses = self._looks.take()
        _definitions.note_drawn_generators()
        news = News(notes=_definitions.notes.copy(), is_spent=not self._calls_left, looks=looks, removed=removed, uses=uses)
        news = news._replace(load_seconds=self._load_seconds, copy_seconds=self._copy_seconds)
        self._load_seconds = self._copy_seconds = 0.0
        _definitions.notes.clear()
        if len(sys.modules) == self._module_count:
            return news
        self._module_count = len(sys.modules)
        names = {name for name in list(sys.modules) if "." not in name} - self._reported - sys.stdlib_module_names
        self._reported |= names
        found = {name: getattr(sys.modules.get(name), "__dict__", {}).get("__version__") for name in names}
        versions = {name: str(version) for name, version in found.items() if isinstance(version, str)}
        return news._replace(versions=versions, distributions=self._imports.other_versions(names - _AT_START))
