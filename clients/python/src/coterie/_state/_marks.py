"""Computes marks: fingerprints of a module's globals that are equal for equal state in every process. It runs no user code."""

from __future__ import annotations

import contextlib
import enum
import functools
import hashlib
import itertools
import logging
import os
import sys
import zlib
from collections import deque
from collections.abc import Iterable, Mapping
from types import BuiltinFunctionType, FunctionType, MemberDescriptorType, MethodType, ModuleType
from typing import Any, NamedTuple

from .._protocol import SITE

_STDLIB = os.path.dirname(os.__file__) + os.sep
#: A mark covers this many parts of a value, and this much of each text or array. Of the rest, it covers only the length.
_PARTS = 2000
_BYTES = 1 << 20
#: A larger set is covered only by its length, because its order differs between processes.
_SET_ITEMS = 200
_DEPTH = 12
#: Objects of these modules are marked by their `repr`, which shows their whole value.
_VALUE_MODULES = {"datetime", "decimal", "fractions", "pathlib", "re", "uuid"}
#: The attributes of these types describe a process, so marks leave them out.
_OPAQUE = (ModuleType, logging.Logger, logging.Handler, type(os.environ))
#: A global, or one of its attributes.
Path = tuple[str, ...]


class Mark(NamedTuple):
    state: bytes
    #: Covers only the names of the functions and classes within the value, as in a registry. Empty if there are none.
    code: bytes


def is_installed(file: str) -> bool:
    """Whether the file belongs to the standard library or an installed package, in the client or in a worker."""
    return any(folder in f"{file}/" for folder in ("/site-packages/", "/dist-packages/", f"/{SITE}/")) or f"{file}/".startswith(_STDLIB)


def is_users(module: str) -> bool:
    file = _dictionary(sys.modules.get(module)).get("__file__")
    return module == "__main__" or isinstance(file, str) and not is_installed(file) and not module.startswith("coterie.")


def _digest(parts: Iterable[str]) -> bytes:
    return hashlib.blake2b("\0".join(parts).encode(errors="replace"), digest_size=8).digest()


def _dictionary(value: object) -> dict[str, Any]:
    with contextlib.suppress(AttributeError, TypeError):
        return dict(object.__getattribute__(value, "__dict__"))
    return {}


def _code_name(value: Any) -> str | None:
    """The name of a function or class, or None. A decorator's wrapper has that of its function, since its own state is a cache."""
    kind = type(value)
    if kind in (MethodType, staticmethod, classmethod):
        return _code_name(value.__func__)
    if kind is FunctionType or kind is BuiltinFunctionType or issubclass(kind, type):
        return f"{value.__module__} {value.__name__}"
    wrapped = _dictionary(value).get("__wrapped__")
    return _code_name(wrapped) if type(wrapped) is FunctionType else None


def _attributes(value: Any) -> dict[str, Any]:
    """The attributes of an instance. Private ones of a library's class are left out, being mostly caches or connections."""
    kind = type(value)
    if issubclass(kind, _OPAQUE):
        return {}
    found, is_own = _dictionary(value), is_users(str(kind.__module__))
    for name, member in (item for base in kind.__mro__[:-1] for item in vars(base).items()) if is_own else ():
        if type(member) is functools.cached_property:
            found.pop(name, None)
        elif type(member) is MemberDescriptorType and not name.startswith("__"):
            with contextlib.suppress(AttributeError):
                found[name] = member.__get__(value)
    hidden = "__" if is_own or Mapping in kind.__mro__ else "_"
    return {name: part for name, part in found.items() if type(name) is str and not name.startswith(hidden)}


class _Walk:
    def __init__(self) -> None:
        self._room = _PARTS
        self._ancestors: set[int] = set()
        self.code: set[str] = set()

    def text(self, value: Any) -> str:
        kind = type(value)
        self._room -= 1
        if kind in (type(None), bool, float, complex):
            return repr(value)
        if kind is int:
            return hex(value)
        if kind is str:
            return f"{len(value)} {value[:_BYTES]}"
        if id(value) in self._ancestors or len(self._ancestors) > _DEPTH:
            return ""
        if name := _code_name(value):
            self.code.update([name] if self._ancestors else [])
            return name
        self._ancestors.add(id(value))
        try:
            return _digest([kind.__name__, *self._parts(value)]).hex()
        finally:
            self._ancestors.remove(id(value))

    def _texts(self, values: Iterable[object]) -> list[str]:
        return [self.text(value) for value in itertools.takewhile(lambda _: self._room > 0, values)]

    def _parts(self, value: Any) -> list[str]:
        kind = type(value)
        if issubclass(kind, dict):
            return [str(dict.__len__(value)), *self._texts(itertools.chain.from_iterable(dict.items(value)))]
        for base in (list, tuple, deque):
            if issubclass(kind, base):
                return [str(base.__len__(value)), *self._texts(base.__iter__(value))]
        if kind is set or kind is frozenset:
            return [str(len(value)), *sorted(map(self.text, value) if len(value) <= _SET_ITEMS else ())]
        if issubclass(kind, enum.Enum):
            return [str(_dictionary(value).get("_name_"))]
        if str(kind.__module__).partition(".")[0] in _VALUE_MODULES and any("__repr__" in vars(base) for base in kind.__mro__[:-1]):
            return [repr(value)]
        with contextlib.suppress(TypeError, ValueError, BufferError), memoryview(value) as view:
            has_data = view.c_contiguous and view.nbytes and "O" not in view.format
            return [str(view.shape), str(zlib.crc32(view.cast("B")[:_BYTES]) if has_data else "")]
        return self._texts(itertools.chain.from_iterable(sorted(_attributes(value).items())))


def mark(value: object) -> Mark:
    walk = _Walk()
    try:
        state = walk.text(value)
    except Exception:  # Another thread is changing the value.
        return Mark(b"", b"")
    return Mark(_digest([state]), _digest(sorted(walk.code)) if walk.code else b"")


def marks_of_global(module: str, name: str, value: Any) -> dict[Path, Mark]:
    """The marks of one global: one for each attribute of an instance or of a class that the module defines, and otherwise just one."""
    kind = type(value)
    if issubclass(kind, ModuleType) or str(kind.__module__).partition(".")[0] in ("coterie", "concurrent", "multiprocessing"):
        return {}
    if issubclass(kind, type) and vars(value).get("__module__") == module:
        parts = {key: part for key, part in vars(value).copy().items() if not (key.startswith("_") and key.endswith("_"))}
    elif _code_name(value) or issubclass(kind, dict | list | tuple | enum.Enum) or not (parts := _attributes(value)):
        return {(name,): mark(value)}
    return {(name, key): mark(part) for key, part in parts.items()}


def marks_of_module(module: str, names: dict[str, Any]) -> dict[Path, Mark]:
    found: dict[Path, Mark] = {}
    for name, value in names.copy().items():
        if type(name) is str and not name.startswith("__"):
            with contextlib.suppress(Exception):  # An odd metaclass must not fail an import.
                found |= marks_of_global(module, name, value)
    return found
