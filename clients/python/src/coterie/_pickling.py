"""cloudpickle, except that code keeps its file name, without which a traceback would not say where a call failed."""

from __future__ import annotations

import contextlib
import functools
import io
import os
import pickle
import pkgutil
import sys
import weakref
from collections import ChainMap
from collections.abc import Callable, Iterable
from pathlib import Path, PosixPath, WindowsPath
from types import CodeType, FunctionType, SimpleNamespace
from typing import Any

import cloudpickle

from . import _annotations, _arrays, _lazy_imports
from ._attributes import reduce_marker
from ._protocol import Bytes

#: The client's classes that are pickled by value, by their tokens. In a worker, its copies of them.
classes: weakref.WeakValueDictionary[int, type] = weakref.WeakValueDictionary()
#: In a worker, the token of each such class. Results have the token, because a copy would overwrite the attributes of the client's class.
tokens: weakref.WeakKeyDictionary[type, int] = weakref.WeakKeyDictionary()

#: Most functions in a pickle are from these modules, and cloudpickle is slow to find that they can be imported.
_HELPERS = {__name__, "coterie._attributes", "coterie._state._definitions", "cloudpickle.cloudpickle"}
SHARE_NOTHING = "they run on other machines, so let calls return the values"
_DISK_SHUFFLE = (
    "Dask would shuffle through a directory that the workers do not share, and lose rows. "
    'Call dask.config.set({"dataframe.shuffle.method": "tasks"}) before you build the computation'
)
#: Objects of these modules consist of shared memory, semaphores or pipes, and no pickle can hold them.
_ONE_MACHINE = {"multiprocessing.heap", "multiprocessing.queues", "multiprocessing.sharedctypes", "multiprocessing.synchronize"}
#: A larger class, with the globals that it uses, is not stored with each result of a durable job.
_STORED_CLASS_BYTES = 64 << 10
#: The type of a function with `functools.cache` or `lru_cache`.
CACHED: type[Any] = type(functools.cache(int))
_DISPATCHER = functools.singledispatch(int).__code__  # type: ignore[attr-defined]
_SHORT_TEXT = 1024
#: Begins a pickle of protocol 3. Only arguments that `are_plain` have it, and they refer to nothing in their callable's pickle.
PLAIN_START = b"\x80\x03"


def _portable_names() -> dict[int, str]:
    """The names of the objects that would be pickled as parts of `nt` and `ntpath`, by their identities."""
    names = {id(value): f"os:{name}" for name, value in vars(os).items() if getattr(value, "__module__", None) == "nt"}
    names |= {id(value): f"os.path:{name}" for name in os.path.__all__ if callable(value := getattr(os.path, name))}
    return names | {id(os.path): "os:path"}


_OF_WINDOWS = _portable_names() if os.name == "nt" else {}


def are_plain(values: Iterable[Any]) -> bool:
    """Whether `pickle` alone will do, which is several times quicker for small values."""
    for value in values:
        kind = type(value)
        if not (
            kind is int or kind is float or kind is bool or value is None or (kind is str or kind is bytes) and len(value) <= _SHORT_TEXT
        ):
            return False
    return True


def class_of(token: int) -> type:
    return classes[token]


def find_class(token: int, module: str, name: str, copy: bytes | None) -> type:
    """Finds the class of a durable job's result. A reader other than the submitter uses its class of that name, or else `copy`."""
    if token in classes and classes[token].__name__ == name.rpartition(".")[2]:
        return classes[token]
    kind = functools.reduce(lambda holder, part: getattr(holder, part, None), name.split("."), sys.modules.get(module))
    if not isinstance(kind, type):
        if copy is None:
            raise AttributeError(f"define the class {name} in {module} first")
        kind = pickle.loads(copy)
    assert isinstance(kind, type)
    return kind


def _make_code(constructor: Callable[..., CodeType], args: tuple[object, ...], filename: str) -> CodeType:
    return constructor(*args).replace(co_filename=filename)


def reduce_code(code: CodeType) -> tuple[object, ...]:
    code, filename = code.replace(co_filename=""), code.co_filename
    return _make_code, (*cloudpickle.Pickler.dispatch_table[CodeType](code), filename)


def reduce_for_any_system(obj: object) -> tuple[object, ...] | None:
    """Paths, `os.path` and the functions of `os` are loaded as those of the reader's system."""
    if type(obj) is PosixPath or type(obj) is WindowsPath:
        return Path, (obj.as_posix(),)
    return (pkgutil.resolve_name, (name,)) if _OF_WINDOWS and (name := _OF_WINDOWS.get(id(obj))) else None


def _make_cached(function: Callable[..., object], parameters: dict[str, Any]) -> object:
    return functools.lru_cache(**parameters)(function)


def _make_dispatcher(function: Callable[..., object], registry: dict[type, Callable[..., object]]) -> object:
    dispatcher = functools.singledispatch(function)
    for kind, implementation in registry.items():
        dispatcher.register(kind, implementation)
    return dispatcher


def is_importable(function: Any) -> bool:
    module = None if function.__module__ == "__main__" else sys.modules.get(function.__module__)
    path = getattr(function, "__qualname__", "").split(".")
    return functools.reduce(lambda holder, name: getattr(holder, name, None), path, module) is function


class Pickler(cloudpickle.Pickler):  # type: ignore[misc]
    dispatch_table = ChainMap({CodeType: reduce_code}, cloudpickle.Pickler.dispatch_table)

    def reducer_override(self, obj: Any) -> Any:
        kind = type(obj)
        if kind is FunctionType and obj.__module__ in _HELPERS and "." not in obj.__qualname__:
            return NotImplemented
        if kind.__module__ == "partd.file":
            raise pickle.PicklingError(_DISK_SHUFFLE)
        if kind.__module__ in _ONE_MACHINE:
            raise RuntimeError(f"workers cannot share multiprocessing's values, locks and queues ({kind.__name__}): {SHARE_NOTHING}")
        if issubclass(kind, type) and obj in tokens:
            return class_of, (tokens[obj],)
        if kind is CACHED and not is_importable(obj):
            attributes = {name: value for name, value in vars(obj).items() if name != "cache_parameters"}
            return _make_cached, (obj.__wrapped__, obj.cache_parameters()), attributes
        if kind is FunctionType and obj.__code__ is _DISPATCHER and not is_importable(obj):
            return _make_dispatcher, (obj.__wrapped__, dict(obj.registry))
        if kind is functools.cached_property:  # It has a lock before Python 3.12.
            return kind, (obj.func,), {"attrname": obj.attrname}
        if kind is _lazy_imports.LAZY:
            return _lazy_imports.reduce(obj)
        if kind.__module__ in ("typing", "annotationlib") and kind in _annotations.KINDS and (reduced := self._typing.reduce(obj)):
            return reduced
        return reduce_for_any_system(obj) or reduce_marker(obj) or self._reduce_with_cloudpickle(obj)

    @functools.cached_property
    def _typing(self) -> _annotations.Reducer:
        return _annotations.Reducer()

    def _reduce_with_cloudpickle(self, obj: Any) -> Any:
        if not _annotations.ARE_DEFERRED:
            return super().reducer_override(obj)
        if type(obj) is FunctionType and (not is_importable(obj) or cloudpickle.list_registry_pickle_by_value()):
            if _lazy_imports.LAZY:
                _lazy_imports.resolve(obj)
            obj = _annotations.readable(obj)
        reduced = super().reducer_override(obj)
        if issubclass(type(obj), type) and reduced is not NotImplemented and len(reduced) == 6:
            # cloudpickle leaves out the annotations of a class unless they have been read.
            reduced[2][0].pop("__annotations_cache__", None)
            if annotations := _annotations.of(obj):
                reduced[2][0]["__annotations__"] = annotations
        return reduced


class ResultPickler(Pickler):
    def reducer_override(self, obj: Any) -> Any:
        return _arrays.reduce_writable(obj) if _arrays.is_array(obj) else super().reducer_override(obj)


class DurablePickler(ResultPickler):
    """Pickles the results of a durable job, which may be read when the client and its tokens are gone."""

    def reducer_override(self, obj: Any) -> Any:
        if issubclass(type(obj), type) and obj in tokens:
            return find_class, (tokens[obj], obj.__module__, obj.__qualname__, _copy_of(obj))
        return super().reducer_override(obj)


@functools.cache
def _copy_of(kind: type) -> bytes | None:
    with contextlib.suppress(Exception):
        if len(data := bytes(cloudpickle.dumps(kind))) <= _STORED_CLASS_BYTES:
            return data
    return None


def reduce_function(reduced: tuple[Any, ...], namespace: object) -> tuple[tuple[Any, ...], dict[str, object]]:
    """Takes the globals out of what cloudpickle makes of a function, and gives it `namespace` instead."""
    make, (code, _, *rest), (attributes, slots), *others = reduced
    return (make, (code, namespace, *rest), (attributes, slots | {"__globals__": {}}), *others), slots["__globals__"]


def dumps(value: object) -> bytes:
    return b"".join(dump_parts(value, Pickler))


def dump_parts(value: object, pickler: type[Pickler]) -> list[Bytes]:
    """The pickle in parts, of which the large ones are the value's own memory."""
    if are_plain([value]):
        return [pickle.dumps(value, pickle.HIGHEST_PROTOCOL)]
    parts: list[Bytes] = []

    def write(data: Any) -> None:
        # An object may change its memory while the rest is pickled, as one does that reads each of its parts into the same buffer.
        raw = pickle.PickleBuffer(data).raw()
        parts.append(data if type(data) is bytes else raw if _arrays.is_array(value) else bytes(raw))

    pickler(SimpleNamespace(write=write)).dump(value)
    return parts


class _Unpickler(pickle.Unpickler):
    def persistent_load(self, stand_in: object) -> object:
        return stand_in


def load_parts(data: bytes, count: int, buffers: Iterable[bytearray | memoryview] = ()) -> list[Any]:
    """Unpickles `count` values that were pickled one after another, with one memo."""
    unpickler = _Unpickler(io.BytesIO(data), buffers=buffers)
    return [unpickler.load() for _ in range(count)]
