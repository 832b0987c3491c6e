"""Runs calls in a worker's child process, and turns whatever they do into outcomes."""

from __future__ import annotations

import contextlib
import errno
import functools
import importlib
import multiprocessing
import os
import pickle
import sys
import time
import traceback
from collections.abc import Iterator, Sequence
from importlib.machinery import PathFinder
from typing import Any

from . import _arrays, _definitions, _inherited, _main_module, _spawn
from ._arrivals import Arrivals
from ._attributes import note_failed_import
from ._imports import Imports, Originals
from ._looks import Looks
from ._pickling import SHARE_NOTHING, DurablePickler, ResultPickler, dumps, load_parts
from ._protocol import INITIALIZER, POD_FILES, SETTINGS, Batch, Kind, News, Outcome, Raised, Received, Setting, Start, encode
from ._value_cache import ValueCache, ValueMissing

#: What the node's interpreter has imported by itself is not the user's concern.
_AT_START = set(sys.modules)
_MANAGERS = "multiprocessing.managers"


def _rebuild(kind: type[BaseException], args: tuple[object, ...], attributes: dict[str, object]) -> BaseException:
    error = kind.__new__(kind)
    BaseException.__setattr__(error, "args", args)
    vars(error).update(attributes)
    return error


class _WithoutConstructor:
    """Pickles an exception whose constructor does not take its own `args`, which is all that pickle would give it."""

    def __init__(self, error: BaseException) -> None:
        self.error = error

    def __reduce__(self) -> tuple[object, ...]:
        return _rebuild, (type(self.error), self.error.args, vars(self.error))


def _pickle_exception(error: BaseException) -> bytes | None:
    for form in (error, _WithoutConstructor(error)):
        try:
            data = dumps(form)
            if str(pickle.loads(data)) == str(error) or form is not error:
                return data
        except Exception:
            continue
    return None


def _describe(error: BaseException) -> bytes:
    _arrays.add_remedy(error)
    frames = error.__traceback__
    while frames and frames.tb_frame.f_code.co_filename == __file__:
        frames = frames.tb_next
    text = "".join(traceback.format_exception(type(error), error, frames))
    if isinstance(error, OSError) and error.errno == errno.EXDEV and os.path.ismount(POD_FILES):
        text += "(the shipped files are in an overlay, where folders and files in /tmp cannot be renamed: pass copy_files=True)"
    if isinstance(error, OSError) and any(frame.f_globals.get("__name__") == _MANAGERS for frame, _ in traceback.walk_tb(frames)):
        text += f"(workers cannot reach a multiprocessing.Manager of the client: {SHARE_NOTHING})"
    return encode(
        Raised(
            summary="".join(traceback.format_exception_only(type(error), error)).strip(),
            traceback=f"on {os.environ.get('COTERIE_NODE', 'a node')}:\n{text.rstrip()}",
            exception=_pickle_exception(error),
            missing_module=error.name if isinstance(error, ModuleNotFoundError) else None,
        )
    )


def _run(parts: list[Any]) -> object:
    """Each call gets its own copy of the callable, which it may change."""
    callable_, (args, kwargs) = parts
    _definitions.shared.before_run()
    try:
        return callable_(*args, **kwargs)
    finally:
        _definitions.shared.after_run()


def _apply(setting: Setting) -> None:
    try:
        module = importlib.import_module(setting.module)
    except Exception as error:
        note_failed_import(error)
        return  # A call that needs the module fails in the same way.
    name = ".".join((setting.module, *setting.path))
    try:
        value, holder = pickle.loads(setting.value), functools.reduce(getattr, setting.path[:-1], module)
        own: Any = getattr(holder, setting.path[-1], None)
        if setting.is_in_place and type(value) in (dict, list, set) and isinstance(own, type(value)):
            own.clear()
            own.extend(value) if isinstance(own, list) else own.update(value)
        else:
            setattr(holder, setting.path[-1], value)
        _definitions.settings[name] = holder, setting.path[-1]
    except Exception as error:
        _definitions.notes.append(f"workers cannot take over {name} ({error!r}): set it in an initializer=")


def _initialize(path: str) -> None:
    with open(path, "rb") as file:
        definitions, function, arguments = pickle.load(file)
    with _definitions.initializing(definitions):
        _run(load_parts(function + arguments, 2))


class CallRunner:
    def __init__(self, imports: Imports, start: Start) -> None:
        """Runs the initializer. If that fails, every call fails with its exception."""
        self._imports, self._pickler = imports, DurablePickler if start.is_durable else ResultPickler
        self._values = ValueCache()
        #: The last ones, as they arrived and put together.
        self._definitions: tuple[Received, bytes] = b"", b""
        self._module_count = 0
        self._loop: int | None = None
        self._reported: set[str] = set()
        self._failure: bytes | None = None
        self._numpy_errors = dict(start.numpy_errors)
        self._calls_left = start.calls_per_process or sys.maxsize
        _definitions.shared.start()
        _main_module.replace()
        # Programs tell workers from the main process, and from each other, by this name and number.
        multiprocessing.current_process().name = f"Worker-{os.getpid()}"
        vars(multiprocessing.current_process())["_identity"] = (os.getpid(),)
        self._looks = Looks(start)
        if start.project:
            self._looks.install()
        root = os.getcwd()
        settings, initializer = os.path.abspath(SETTINGS), os.path.abspath(INITIALIZER)
        self._arrivals = Arrivals(start.changes, os.path.exists(initializer))
        try:
            if start.here:
                sys.meta_path.insert(sys.meta_path.index(PathFinder), Originals(start.originals))
                os.chdir(start.here)
                os.environ["PWD"] = start.here
            if os.path.exists(settings):
                with open(settings, "rb") as file:
                    for setting in pickle.load(file):
                        _apply(setting)
            _inherited.filter_warnings(start.warning_filters)
            if start.script is not None:
                _spawn.import_script(start.script, root)
            if os.path.exists(initializer):
                _initialize(initializer)
        except BaseException as error:
            self._failure = _describe(error)

    def _call(self, definitions: Received, function: Received, arguments: Received, modules: Sequence[str]) -> bytes:
        if definitions and definitions is not self._definitions[0]:
            is_same = definitions == self._definitions[0]
            self._definitions = definitions, self._definitions[1] if is_same else self._values.join(definitions)
        _definitions.install(self._definitions[1] if definitions else b"")
        parts = load_parts(self._values.join(function, arguments), 2)
        _inherited.set_numpy_errors(self._numpy_errors, modules)
        # `Executor.start` sends `int`, before the calls that may bring changed objects along.
        with contextlib.nullcontext() if parts[0] is int else self._arrivals:
            value = _run(parts)
        del parts
        try:
            return dumps(value, self._pickler)
        except Exception as error:
            raise pickle.PicklingError(f"cannot pickle the result, of type {type(value).__qualname__}: {error}") from None

    def run(self, batch: Batch) -> Iterator[bytes]:
        """The encoded outcomes of at least one call."""
        began = last = time.monotonic()
        room = batch.room
        self._values.receive(batch)
        if batch.loop != self._loop and self._loop is not None:
            _definitions.forget()
        self._loop = batch.loop
        for call in batch.calls:
            try:
                kind, payload = (Kind.RAISED, self._failure) if self._failure else (Kind.VALUE, self._call(*call, batch.modules))
            except ValueMissing as error:
                yield Outcome(Kind.NEEDS_VALUES, 0, str(error).encode()).encode()
                return
            except BaseException as error:
                kind, payload = Kind.RAISED, _describe(error)
            if len(payload) > room:
                kind, payload = Kind.TOO_LARGE, b""
            now = time.monotonic()
            outcome = Outcome(kind, now - last, payload).encode()
            yield outcome
            room, last = room - len(outcome), now
            self._calls_left -= 1
            # The next result should still fit, so the batch ends long before the reply is full.
            if now - began > batch.budget or room < batch.room * 7 // 8 or not self._calls_left:
                return

    def news(self) -> News:
        looks, removed = self._looks.take()
        news = News(notes=_definitions.notes.copy(), is_spent=not self._calls_left, looks=looks, removed=removed)
        news = news._replace(lost=self._arrivals.take_lost())
        _definitions.notes.clear()
        if len(sys.modules) == self._module_count:
            return news
        self._module_count = len(sys.modules)
        names = {name for name in list(sys.modules) if "." not in name} - self._reported - sys.stdlib_module_names
        self._reported |= names
        found = {name: getattr(sys.modules.get(name), "__dict__", {}).get("__version__") for name in names}
        versions = {name: str(version) for name, version in found.items() if isinstance(version, str)}
        return news._replace(versions=versions, distributions=self._imports.other_versions(names - _AT_START))
