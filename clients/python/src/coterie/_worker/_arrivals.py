"""In a worker: repeats the client's changes to the user's modules, and fails a call that uses one which could not be sent."""

from __future__ import annotations

import contextlib
import functools
import importlib
import pickle
import sys
from collections.abc import Callable, Container, Sequence
from types import FunctionType
from typing import Any

from .._attributes import CONTAINERS, import_module, note_failed_import
from .._protocol import Change, Setting
from .._state import _definitions
from .._state._marks import marks_of_global
from .._state._shared import contents, refill
from ._uses import names_used_by, shape


def _mark(change: Change) -> bytes | None:
    names, name = getattr(sys.modules.get(change.module), "__dict__", {}), change.path[0]
    with contextlib.suppress(Exception):
        return getattr(marks_of_global(change.module, name, names[name]).get(change.path), change.field, None)
    return None


def _functions(container: Any) -> dict[object, FunctionType]:
    """The container's functions that are nothing but their code, by that."""
    items = container.values() if isinstance(container, dict) else container if isinstance(container, list) else ()
    return {each.__code__: each for each in items if type(each) is FunctionType and not (each.__closure__ or each.__defaults__)}


def _set(module: str, path: tuple[str, ...], load: Callable[[], Any], is_in_place: bool, set_attribute: Any = setattr) -> None:
    holder = functools.reduce(getattr, path[:-1], sys.modules[module])
    own: Any = getattr(holder, path[-1], None)
    functions, value = _functions(own), load()
    if is_in_place and type(value) in CONTAINERS and isinstance(own, type(value)):
        refill(own, contents(value))
        # The module's own lambdas stay, because their copies have copies of the module's globals.
        for key, item in list(own.items() if isinstance(own, dict) else enumerate(own)) if functions else ():
            if type(item) is FunctionType and item.__code__ in functions:
                own[key] = functions[item.__code__]
    else:
        set_attribute(holder, path[-1], value)
    _definitions.settings[".".join((module, *path))] = holder, path[-1]


def _load(change: Change) -> object:
    assert change.value
    token, definitions, buffers = change.value
    _definitions.install(definitions, lambda: map(bytearray, buffers))
    return _definitions.namespace(token, {})[change.name]


def _store(holder: object, name: str, value: object) -> None:
    """Like `setattr`, but without the checks of the holder's class, which the value has passed in the client."""
    setattr(holder, name, value) if isinstance(holder, type) else object.__setattr__(holder, name, value)


class Arrivals:
    def __init__(self, changes: Sequence[Change]) -> None:
        #: The changes that wait until calls reach their module, which a worker need not import before.
        self._waiting = list(changes)
        #: The changes that have not arrived, each with the mark of the worker's own value.
        self._lost: list[tuple[Change, bytes | None]] = []
        self._module_count = 0
        #: The last call that uses none of those, by its pickled function and the `shape` of its arguments.
        self._harmless: object = None

    def apply_setting(self, setting: Setting) -> None:
        try:
            importlib.import_module(setting.module)
        except Exception as error:
            return note_failed_import(error)  # A call that needs the module fails in the same way.
        try:
            _set(setting.module, setting.path, functools.partial(pickle.loads, setting.value), setting.is_in_place)
        except Exception as error:
            self._lose(Change(setting.module, setting.path), error)

    def reach(self, modules: Container[str]) -> None:
        """Applies the changes to these top-level modules."""
        if self._waiting:
            self._apply([change for change in self._waiting if change.module.partition(".")[0] in modules])

    def _apply(self, changes: list[Change]) -> list[Change]:
        """Returns those that the import has not repeated by itself."""
        self._waiting = [change for change in self._waiting if change not in changes]
        changes = [
            change for change in changes if import_module(change.module) and (change.field == "state" or _mark(change) != change.now)
        ]
        # A module that fills a registry must not do so again after the client's entries have arrived.
        for module in sorted({module for change in changes for module in change.readers}):
            import_module(module)
        for change in (changes := [change for change in changes if _mark(change) != change.now]):
            try:
                if change.value is None:
                    self._lose(change)
                elif change.module == "__main__":  # It only brings classes.
                    _load(change)
                else:
                    _set(change.module, change.path, functools.partial(_load, change), True, _store)
            except Exception as error:
                self._lose(change, error)
        return changes

    def _lose(self, change: Change, error: Exception | None = None) -> None:
        if error:
            change = change._replace(problem=f"they cannot load its value ({error!r}): set it in an initializer=")
        self._lost.append((change, _mark(change)))
        self._harmless = None

    def check(self, function: object, parts: list[Any]) -> None:
        """After a call, raises if it has depended on a change that it lacked. `function` is the pickle of the callable in `parts`."""
        late = []
        if self._waiting and len(sys.modules) != self._module_count:
            applied = self._apply([change for change in self._waiting if change.module in sys.modules])
            problem = "no import statement told that calls need its module: name the module in one, or in the initializer="
            late, self._module_count = [change._replace(problem=problem) for change in applied if change.value], len(sys.modules)
        if not (late or self._lost):
            return
        key = function, shape(parts[1])
        if key == self._harmless and not late:
            return
        # What the initializer or a call has changed, such as a connection, is the worker's own business.
        self._lost = [(change, before) for change, before in self._lost if _mark(change) == before]
        names = names_used_by(parts)
        for change in [*late, *(change for change, _ in self._lost)]:
            if change.path[-1] in names:
                raise RuntimeError(
                    f"the call uses {change.name}, which workers do not have as it is in the client, because {change.problem}"
                )
        self._harmless = key
