"""Pickles the names that a script binds with `lazy import`, from Python 3.15."""

from __future__ import annotations

import contextlib
import functools
import gc
import importlib
import sys
import types
from types import CodeType, FunctionType, ModuleType
from typing import Any

#: The type of what such a name holds until its first use. None in an earlier Python.
LAZY: type | None = getattr(types, "LazyImportType", None)


@functools.lru_cache(maxsize=4096)
def names_in(code: CodeType) -> tuple[str, ...]:
    """All names that the code uses, which include its globals."""
    return (*code.co_names, *(name for inner in code.co_consts if isinstance(inner, CodeType) for name in names_in(inner)))


def resolve(function: FunctionType) -> None:
    """Does the imports that running the function would do, so that they are shipped like any others. One that fails stays lazy."""
    names, used = function.__globals__, names_in(function.__code__)
    for name in used:
        with contextlib.suppress(Exception):
            if type(value := names.get(name)) is LAZY:
                value = names[name] = value.resolve()  # type: ignore[attr-defined]
            if type(value) is ModuleType:
                # After `lazy import a.b`, the name `a` can resolve without importing `a.b`.
                for pending in sorted(getattr(sys, "lazy_modules", ())):
                    if pending.startswith(f"{value.__name__}.") and set(pending.split(".")[1:]) <= set(used):
                        importlib.import_module(pending)


def _bound_by(statement: CodeType) -> object:
    names: dict[str, object] = {}
    exec(statement, names)
    return names[statement.co_names[-1]]


def reduce(lazy: object) -> tuple[Any, ...]:
    """Repeats the statement in the worker, which may have a module that the client lacks."""
    path = repr(lazy).split("'")[1]
    # `lazy import a.b` and `lazy from a import b` look alike, but only the first holds the whole path.
    is_whole = any(type(part) is str and part == path for part in gc.get_referents(lazy))
    module, _, name = path.rpartition(".")
    statement = f"lazy import {path}" if is_whole else f"lazy from {module} import {name}"
    return _bound_by, (compile(statement, "<lazy import>", "exec", dont_inherit=True),)
