"""In a worker: finds the names that a call's own code may use, by following its functions, classes and objects."""

from __future__ import annotations

import gc
import itertools
import sys
from types import FunctionType, ModuleType
from typing import Any

from .._lazy_imports import names_in
from .._state import _definitions
from .._state._marks import is_installed

#: The search follows this many parts of each object. The items of a longer container are taken to be alike.
_PARTS = 100
_DEPTH = 8


def _is_users(module: str) -> bool:
    return module == "__main__" or module not in sys.modules or _definitions.shared.is_users(module)


def shape(value: object, depth: int = 5) -> object:
    """Equal for arguments that bring the same code along. Unlike `names_used_by`, it is quick enough for each call."""
    if type(value) is FunctionType:
        return value.__code__
    if type(value) in (int, float, str, bytes) or not depth or issubclass(type(value), ModuleType):
        return type(value)
    if issubclass(type(value), type):
        return id(value)
    return type(value), [shape(part, depth - 1) for part in itertools.islice(gc.get_referents(value), 4)]


def names_used_by(call: object) -> set[str]:
    """Attributes count by their names alone, so the result has more names than the call needs, but rarely those of unrelated code."""
    names: set[str] = set()
    seen: dict[int, object] = {}
    holders: list[Any] = [vars(module) for name, module in sys.modules.copy().items() if _definitions.shared.is_users(name)]
    pending: list[tuple[Any, int]] = [(call, 0)]
    while pending:
        for obj, depth in pending:
            if id(obj) in seen or depth > _DEPTH or issubclass(kind := type(obj), ModuleType):
                continue
            seen[id(obj)] = obj
            if kind is FunctionType:
                parts = [obj.__closure__, obj.__defaults__, obj.__kwdefaults__, vars(obj)]
                if not is_installed(obj.__code__.co_filename) and not str(obj.__module__).startswith("coterie."):
                    names.update((obj.__name__, *names_in(obj.__code__)))
                    parts += map(obj.__globals__.get, names_in(obj.__code__))
                pending += [(part, 0) for part in parts]
            elif not issubclass(kind, type):
                pending += [(part, depth + 1) for part in (kind, *itertools.islice(gc.get_referents(obj), _PARTS))]
            elif _is_users(obj.__module__):
                holders.append(vars(obj))
                # Python and libraries call methods that the user's code never names.
                pending += [(part, 0) for part in (*obj.__bases__, *(value for name, value in vars(obj).items() if name.startswith("__")))]
        pending = [(holder[name], 0) for holder in holders for name in names & holder.keys() if id(holder[name]) not in seen]
        pending = [each for each in pending if not issubclass(type(each[0]), ModuleType)]
    return names
