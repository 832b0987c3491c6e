"""Tells quickly that a simple function would pickle as it did last time, which is most of the cost of a small call."""

from __future__ import annotations

import operator
import sys
from types import BuiltinFunctionType, CodeType, FunctionType, GenericAlias, ModuleType, UnionType
from typing import Any

import cloudpickle

from .. import _annotations
from .._lazy_imports import names_in
from .._pickling import is_importable

_CONSTANTS = (type(None), bool, float, str, bytes, int, complex)
_MOST_PARTS = 1000


def _inner(value: Any) -> list[object] | None:
    """What a pickle of the value depends on, besides its identity. None if it can change in other ways."""
    kind: type = type(value)
    if kind in _CONSTANTS or kind is CodeType:
        return []
    if kind is tuple:
        return list(value)
    if kind is ModuleType:
        return [] if sys.modules.get(value.__name__) is value else None
    if kind is GenericAlias or kind is UnionType:
        return [getattr(value, "__origin__", None), *value.__args__]
    if (kind is FunctionType or kind is BuiltinFunctionType or kind is type) and is_importable(value):
        return []
    if kind is not FunctionType or value.__closure__ or value.__dict__:
        return None
    code, names = value.__code__, value.__globals__
    parts = [code, value.__name__, value.__qualname__, value.__module__, value.__doc__, value.__defaults__]
    parts.append(names.get(value.__qualname__) is value)
    used = {name: names[name] for name in names_in(code) if name in names}
    for mapping in (value.__kwdefaults__ or {}, _annotations.of(value), used):
        parts += [*mapping, *mapping.values(), None]
    return parts


def parts_of(function: object) -> list[object] | None:
    """All objects that the function's pickle is made of. None if any of them can change in place."""
    if cloudpickle.list_registry_pickle_by_value():
        return None
    parts, seen = [function], set()
    for part in parts:
        if type(part) not in (str, int) and id(part) not in seen:
            seen.add(id(part))
            if (inner := _inner(part)) is None or len(parts) + len(inner) > _MOST_PARTS:
                return None
            parts += inner
    return parts


def are_identical(parts: list[object], others: list[object]) -> bool:
    return len(parts) == len(others) and all(map(operator.is_, parts, others))
