"""In the client: finds the globals of the user's modules that have changed since their import. `_carried` adds their values."""

from __future__ import annotations

import os
import sys
from collections.abc import Container, Iterator, Mapping, Sequence
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from types import ModuleType
from typing import Any

from .._attributes import index
from .._protocol import Change
from ._marks import Mark, Path, is_installed, mark, marks_of_module

#: The marks of each module when its import ended, by its name. The `__spec__` beside them reveals a later import.
_at_import: dict[str, tuple[object, dict[Path, Mark]]] = {}
#: The same for modules whose import was not seen, from when they were first seen.
_at_first_sight: dict[str, tuple[object, dict[Path, Mark]]] = {}


def _is_users(spec: ModuleSpec | None) -> bool:
    is_source = spec is not None and type(spec.loader) is SourceFileLoader and spec.name.partition(".")[0] != "coterie"
    return is_source and not is_installed(getattr(spec, "origin", None) or "")


class _Finder:
    """An import hook that marks the user's modules once they are loaded. The finders that follow it do the search."""

    def find_spec(self, name: str, path: Sequence[str] | None = None, target: ModuleType | None = None) -> ModuleSpec | None:
        for finder in sys.meta_path[sys.meta_path.index(self) + 1 :] if self in sys.meta_path else ():
            if not hasattr(finder, "find_spec"):
                return None
            if spec := finder.find_spec(name, path, target):
                if _is_users(spec):
                    _mark_when_loaded(spec)
                return spec
        return None


def _mark_when_loaded(spec: ModuleSpec) -> None:
    loader: Any = spec.loader

    def exec_module(module: ModuleType) -> None:
        vars(loader).pop("exec_module", None)
        loader.exec_module(module)
        _at_import[spec.name] = spec, marks_of_module(spec.name, vars(module))

    loader.exec_module = exec_module


def start() -> None:
    for name, module in sys.modules.copy().items():
        names = object.__getattribute__(module, "__dict__") if issubclass(type(module), ModuleType) else {}
        if _is_users(spec := names.get("__spec__")) and name != "__main__" and not getattr(spec, "_initializing", False):
            _at_first_sight[name] = spec, marks_of_module(name, names)
    if PathFinder in sys.meta_path:
        sys.meta_path.insert(sys.meta_path.index(PathFinder), _Finder())


def _belongs_elsewhere(module: str, value: object) -> bool:
    """Whether the value is an object of another module, as after `from matplotlib import rcParams`."""
    is_of_process = type(value) in (list, dict) and any(value is other for holder in (sys, os) for other in vars(holder).copy().values())
    return is_of_process or (index.find(value) or (module,))[0] != module


def changes(module: str, literals: Mapping[str, object], sent: Container[Path], lazy: Container[Path]) -> Iterator[Change]:
    """Yields the module's changes, except for the globals that are `sent` to workers or `lazy`. `literals` are known initial values."""
    names: dict[str, Any] = getattr(sys.modules.get(module), "__dict__", {})
    spec, now = names.get("__spec__"), marks_of_module(module, names)
    known, before = _at_import.get(module, (None, {}))
    if known is not spec:
        if _at_first_sight.get(module, (None,))[0] is not spec:
            _at_first_sight[module] = spec, now
        before = _at_first_sight[module][1] | {(name,): mark(value) for name, value in literals.items()}
    old_names, whole = {path[0] for path in before}, set[str]()
    for path, current in now.items():
        is_loaded_lazily = "__getattr__" in names and path[0] not in old_names
        if path in sent or path[:1] in sent or is_loaded_lazily:
            continue
        old = before.get(path)
        has_changed = current != old and path not in lazy and path[:1] not in lazy
        # A registry may have been filled before it was first seen, and its functions are no cache.
        if (has_changed or current.code and (current != old or known is not spec)) and not _belongs_elsewhere(module, names.get(path[0])):
            field = "state" if has_changed else "code"
            # An object that is new as a whole travels as one.
            is_whole = len(path) > 1 and (path[0] not in old_names or path[:1] in before)
            if not is_whole:
                yield Change(module, path, field, getattr(current, field))
            elif path[0] not in whole:
                whole.add(path[0])
                yield Change(module, path[:1])
