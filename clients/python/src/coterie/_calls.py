"""Runs calls in a worker's child process, and turns whatever they do into outcomes."""

from __future__ import annotations

import functools
import importlib
import os
import pickle
import sys
import time
import traceback
from collections.abc import Iterator
from typing import Any

from . import _definitions
from ._pickling import dumps, load_parts
from ._protocol import INITIALIZER, SETTINGS, Batch, Kind, Outcome, Raised, Setting, encode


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
    frames = error.__traceback__
    while frames and frames.tb_frame.f_code.co_filename == __file__:
        frames = frames.tb_next
    text = "".join(traceback.format_exception(type(error), error, frames))
    return encode(
        Raised(
            summary="".join(traceback.format_exception_only(type(error), error)).strip(),
            traceback=f"on {os.environ.get('COTERIE_NODE', 'a node')}:\n{text.rstrip()}",
            exception=_pickle_exception(error),
            missing_module=error.name if isinstance(error, ModuleNotFoundError) else None,
        )
    )


def _run(function: bytes, arguments: bytes) -> object:
    """Each call gets its own copy of the callable, which it may change."""
    callable_, (args, kwargs) = load_parts(function + arguments, 2)
    return callable_(*args, **kwargs)


def _call(definitions: bytes, function: bytes, arguments: bytes) -> bytes:
    _definitions.install(definitions)
    value = _run(function, arguments)
    try:
        return dumps(value)
    except Exception as error:
        raise pickle.PicklingError(f"cannot pickle the result, of type {type(value).__qualname__}: {error}") from None


def _apply(setting: Setting) -> None:
    try:
        module = importlib.import_module(setting.module)
    except Exception:
        return  # A call that needs the module fails in the same way.
    try:
        value, holder = pickle.loads(setting.value), functools.reduce(getattr, setting.path[:-1], module)
        own: Any = getattr(holder, setting.path[-1], None)
        if setting.is_in_place and type(value) in (dict, list, set) and isinstance(own, type(value)):
            own.clear()
            own.extend(value) if isinstance(own, list) else own.update(value)
        else:
            setattr(holder, setting.path[-1], value)
    except Exception as error:
        name = ".".join((setting.module, *setting.path))
        _definitions.notes.append(f"workers cannot take over {name} ({error!r}): set it in an initializer=")


def _initialize() -> None:
    with open(INITIALIZER, "rb") as file:
        definitions, function, arguments = pickle.load(file)
    with _definitions.initializing(definitions):
        _run(function, arguments)


class CallRunner:
    def __init__(self) -> None:
        """Runs the initializer. If that fails, every call fails with its exception."""
        self._module_count = 0
        self._reported: set[str] = set()
        self._failure: bytes | None = None
        try:
            if os.path.exists(SETTINGS):
                with open(SETTINGS, "rb") as file:
                    for setting in pickle.load(file):
                        _apply(setting)
            if os.path.exists(INITIALIZER):
                _initialize()
        except BaseException as error:
            self._failure = _describe(error)

    def run(self, batch: Batch) -> Iterator[bytes]:
        """The encoded outcomes of at least one call."""
        began = last = time.monotonic()
        room = batch.room
        for call in batch.calls:
            try:
                kind, payload = (Kind.RAISED, self._failure) if self._failure else (Kind.VALUE, _call(*call))
            except BaseException as error:
                kind, payload = Kind.RAISED, _describe(error)
            if len(payload) > room:
                kind, payload = Kind.TOO_LARGE, b""
            now = time.monotonic()
            outcome = Outcome(kind, now - last, payload).encode()
            yield outcome
            room, last = room - len(outcome), now
            # The next result should still fit, so the batch ends long before the reply is full.
            if now - began > batch.budget or room < batch.room * 7 // 8:
                return

    def new_notes(self) -> list[str]:
        notes = _definitions.notes.copy()
        _definitions.notes.clear()
        return notes

    def new_versions(self) -> dict[str, str]:
        """The versions of the packages that were imported since the last call."""
        if len(sys.modules) == self._module_count:
            return {}
        self._module_count = len(sys.modules)
        names = {name for name in list(sys.modules) if "." not in name} - self._reported - sys.stdlib_module_names
        self._reported |= names
        versions = {name: getattr(sys.modules.get(name), "__dict__", {}).get("__version__") for name in names}
        return {name: version for name, version in versions.items() if isinstance(version, str)}
