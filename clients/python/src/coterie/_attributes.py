"""Finds the importable module of which an object is an attribute, so that another process can use its own instead of a copy."""

from __future__ import annotations

import copyreg
import enum
import functools
import importlib
import logging
import os
import sys
import weakref
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Callable, Container, Iterable
from types import BuiltinFunctionType, FunctionType, MethodType, ModuleType, SimpleNamespace
from typing import Any

import cloudpickle

from . import _refusals

#: A module and the name of its attribute.
Place = tuple[str, str]
CONTAINERS = (dict, defaultdict, OrderedDict, Counter, list, deque, set)
#: Modules that are not searched, because their attributes describe a process, or are the script's own objects.
_IGNORED = {"__main__", "builtins", "sys", "os", "posix", "nt", "coterie", "cloudpickle", "IPython", "ipykernel"}
_PICKLED_BY_NAME = (type, FunctionType, BuiltinFunctionType, MethodType, ModuleType, enum.Enum, logging.Logger, type(functools.cache(int)))
_PICKLE_METHODS = {"__reduce__", "__reduce_ex__", "__getstate__", "__setstate__", "__getnewargs__", "__getnewargs_ex__", "__new__"}


def _per_class(test: Callable[[type], bool]) -> Callable[[type], bool]:
    """Caches a test of classes. Unlike `functools.cache`, it keeps no class alive, and does not need it to be hashable."""
    known: dict[int, tuple[bool, object]] = {}

    def cached(kind: type) -> bool:
        if (key := id(kind)) not in known:
            known[key] = test(kind), weakref.ref(kind, lambda _: known.pop(key, None))
        return known[key][0]

    return cached


def _own_names(kind: type) -> set[str]:
    return {name for base in kind.__mro__[:-1] for name in vars(base)}


@_per_class
def is_plain(kind: type) -> bool:
    """Whether the whole state of an instance is in its `__dict__`."""
    if kind is SimpleNamespace:
        return True
    has_slots = any(vars(base).get("__slots__") for base in kind.__mro__)
    has_reducer = any(kind is other for other in copyreg.dispatch_table) or _own_names(kind) & _PICKLE_METHODS
    return kind.__dictoffset__ != 0 and not has_slots and not has_reducer


@_per_class
def _is_marker_class(kind: type) -> bool:
    has_no_base = kind.__bases__ == (object,) and is_plain(kind)
    return has_no_base and all(name.startswith("__") and name not in ("__init__", "__call__", "__eq__") for name in _own_names(kind))


@_per_class
def _is_token_class(kind: type) -> bool:
    """Whether the class is a tuple with attributes, which a copy would lose or duplicate, like the token types of Pygments."""
    return issubclass(kind, tuple) and kind.__dictoffset__ != 0 and not hasattr(kind, "_fields")


@_per_class
def _matters(kind: type) -> bool:
    """Whether a copy of an instance can behave differently, because it can change or is compared by identity."""
    has_identity = kind.__hash__ is None or kind.__hash__ is vars(object)["__hash__"]
    is_singleton = kind in (type(None), type(...), type(NotImplemented)) or issubclass(kind, _PICKLED_BY_NAME)
    return not is_singleton and (has_identity or is_plain(kind) or _is_token_class(kind))


def is_marker(obj: object) -> bool:
    """Whether the object is a sentinel that has nothing but its identity, such as `dataclasses.MISSING`."""
    kind: type = type(obj)
    return kind is object or _is_token_class(kind) or _is_marker_class(kind) and not vars(obj)


def attributes(module: str) -> dict[str, object]:
    """The module's attributes for which a copy would behave differently. Empty if another process cannot import the module."""
    names = getattr(sys.modules.get(module), "__dict__", {})
    top = module.partition(".")[0]
    if getattr(names.get("__spec__"), "name", None) != module or top in _IGNORED or top in cloudpickle.list_registry_pickle_by_value():
        return {}
    return {name: value for name, value in names.copy().items() if _matters(type(value)) and not str(name).startswith("__")}


class _Index:
    def __init__(self) -> None:
        self._places: dict[int, Place] = {}
        #: The `__spec__` of each module that has been read. Another object there shows that the module was reloaded.
        self._specs: dict[str, object] = {}
        self._module_count = 0

    def _read(self, modules: Iterable[str]) -> None:
        """Records the first place at which each object is found. In `sys.modules`, a module precedes those that import from it."""
        for module in modules:
            for name, value in attributes(module).items():
                if not self._known(value):
                    self._places[id(value)] = module, name

    def refresh(self, again: Container[str] = ()) -> None:
        """Reads the modules that are new or have been reloaded, and those of the top-level modules `again`."""
        specs = {name: getattr(module, "__dict__", {}).get("__spec__") for name, module in sys.modules.copy().items()}
        self._read(name for name, spec in specs.items() if spec is not self._specs.get(name) or name.partition(".")[0] in again)
        self._specs, self._module_count = specs, len(specs)

    def _known(self, obj: object) -> Place | None:
        place = self._places.get(id(obj))
        return place if place and getattr(sys.modules.get(place[0]), "__dict__", {}).get(place[1]) is obj else None

    def find(self, obj: object) -> Place | None:
        if len(sys.modules) != self._module_count:
            self.refresh()
        return self._known(obj) if id(obj) in self._places else None


index = _Index()
_unimportable: set[str] = set()
#: Missing files that made an import fail. Calls can do without those imports, so the files need no warning.
dispensable: set[str] = set()


def note_failed_import(error: BaseException) -> None:
    _refusals.forget()  # A call that needs the module imports it again.
    if isinstance(error, FileNotFoundError) and isinstance(error.filename, str | os.PathLike):
        dispensable.add(os.path.abspath(error.filename))


def import_module(name: str) -> ModuleType | None:
    """Returns None if the import fails, as when the module reads a file that only the client has. Callers then use a copy."""
    if name not in _unimportable:
        try:
            return importlib.import_module(name)
        except (Exception, SystemExit) as error:
            note_failed_import(error)
            _unimportable.add(name)
    return None


@functools.cache
def _substitute(place: Place, kind: type) -> object:
    return object.__new__(kind)


def marker(place: Place, kind: type, items: tuple[Any, ...] | None) -> object:
    own = getattr(import_module(place[0]), place[1], None)
    if items is not None:
        return own if type(own) is kind and isinstance(own, tuple) and tuple(own) == items else tuple.__new__(kind, items)
    return own if type(own) is kind else _substitute(place, kind)


def reduce_marker(obj: Any) -> tuple[Any, ...] | None:
    if is_marker(obj) and (place := index.find(obj)):
        return marker, (place, type(obj), tuple(obj) if isinstance(obj, tuple) else None)
    return None
