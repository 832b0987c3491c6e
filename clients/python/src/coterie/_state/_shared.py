"""Objects that a script shares with a module, as after `from shop import TABLE`.

In a worker, the script's functions get the module's own object, and the client's changes are merged into it entry by entry. To tell
them from those of the initializer and of calls, the worker notes how the objects of the user's modules were after their import.
"""

from __future__ import annotations

import contextlib
import os
import pickle
import sys
from collections import defaultdict, deque
from collections.abc import Callable
from importlib.machinery import SourceFileLoader
from typing import Any

from .._attributes import CONTAINERS, Place, attributes, import_module, is_plain
from .._pickling import dumps
from .._protocol import SITE

#: An object with more entries is compared and replaced as a whole.
_ENTRIES = 10_000
#: The state of a larger object is not noted after the import.
_NOTED_BYTES = 4 << 20
_WHOLE = object()
#: A fingerprint for each entry of an object, or one under `_WHOLE`.
_Marks = dict[object, object]


def can_merge(obj: object) -> bool:
    """Whether a worker can fill the object later. One that is hashed by its state would be empty when a pickle puts it into a set."""
    kind: type = type(obj)
    return kind in CONTAINERS or is_plain(kind) and kind.__hash__ in (None, vars(object)["__hash__"])


def empty(obj: Any) -> tuple[type, tuple[object, ...]]:
    """The class and the arguments that make an empty object of this kind."""
    return type(obj), (obj.default_factory,) if type(obj) is defaultdict else ((), obj.maxlen) if type(obj) is deque else ()


def contents(obj: Any) -> dict[Any, Any] | list[Any] | set[Any]:
    """A shallow copy of a container's items, or of an object's attributes."""
    holder = _holder(obj)
    return dict(holder) if isinstance(holder, dict) else set(holder) if isinstance(holder, set) else list(holder)


def _holder(obj: Any) -> Any:
    return obj if type(obj) in CONTAINERS else vars(obj)


def _replace(holder: Any, values: Any) -> None:
    holder.clear()
    if isinstance(holder, dict):
        for key, value in values.items():
            holder[key] = value
    else:
        holder.update(values) if isinstance(holder, set) else holder.extend(values)


class SharedObjects:
    """A worker's record of the objects that the script shares with modules."""

    def __init__(self, fingerprint: Callable[[object, int], bytes | None], notes: list[str]) -> None:
        self._fingerprint, self._notes = fingerprint, notes
        self._objects: dict[Place, object] = {}
        #: The places of those objects, by their identities.
        self.places: dict[int, Place] = {}
        #: Each object as it was after the import, or as the client has sent it last.
        self._known: dict[Place, _Marks] = {}
        self._arrived: set[Place] = set()
        #: The modules that the initializer or a call may have changed.
        self._used: set[str] = set()
        self._directory = ""

    def start(self) -> None:
        """Notes the working directory, which holds the user's modules, before their code can change it."""
        self._directory = os.getcwd() + os.sep

    def is_users(self, module: str) -> bool:
        names = getattr(sys.modules.get(module), "__dict__", {})
        loader = names.get("__loader__")
        file = loader.path if type(loader) is SourceFileLoader else names.get("__file__") or ""
        return module != "__main__" and file.startswith(self._directory) and not file.startswith(f"{self._directory}{SITE}/")

    def before_run(self) -> None:
        """Notes the state of the user's newly imported modules, before the initializer or a call can change it."""
        if len(sys.modules) != len(self._used):
            for module in filter(self.is_users, sys.modules.copy().keys() - self._used):
                for name, value in attributes(module).items():
                    with contextlib.suppress(Exception):  # A thread of the module changes it.
                        state = contents(value) if can_merge(value) else value
                        if (module, name) not in self._known and self._fingerprint(state, _NOTED_BYTES):
                            self._known[module, name] = self._marks(state, can_merge(value))

    def after_run(self) -> None:
        if len(sys.modules) != len(self._used):
            self._used = set(sys.modules.copy())

    def _marks(self, state: Any, has_entries: bool = True) -> _Marks:
        def mark(value: object) -> object:
            if type(value) in (str, int, bool, type(None)):
                return type(value), value
            return self._fingerprint(value, sys.maxsize) or id(value)

        if has_entries and isinstance(state, set):
            return {_WHOLE: frozenset(state)}
        is_split = has_entries and isinstance(state, dict) and len(state) <= _ENTRIES
        return {key: mark(value) for key, value in state.items()} if is_split else {_WHOLE: mark(state)}

    def _register(self, place: Place, obj: object) -> object:
        self.places.pop(id(self._objects.get(place)), None)
        self._objects[place], self.places[id(obj)] = obj, place
        return obj

    def _warn_of_copy(self, place: Place) -> None:
        name = ".".join(place)
        problem = f"{name} is different in workers, so the script's functions get a copy of yours, which those of {place[0]} do not see"
        self._notes.append(f"{problem}: write {name} in your functions, and set it in an initializer=")

    def attach(self, place: Place, kind: type, args: tuple[object, ...]) -> object:
        """Returns the module's own object, or an empty one if it has none of this kind. `merge` then fills it."""
        module = import_module(place[0])
        if type(own := getattr(module, place[1], None)) is kind:
            return self._register(place, own)
        if module:
            self._warn_of_copy(place)
        if type(self._objects.get(place)) is not kind:
            self._register(place, kind(*args) if kind in CONTAINERS else kind.__new__(kind))  # type: ignore[call-overload]
            self._known[place] = self._marks(contents(self._objects[place]))
        return self._objects[place]

    def choose(self, place: Place, copy: object) -> object:
        """For an object that cannot be merged, returns the module's own if it equals the client's `copy`, and otherwise that."""
        module = import_module(place[0])
        if module is None or (own := getattr(module, place[1], None)) is copy:
            return copy
        self.places.pop(id(own), None)
        theirs = self._marks(copy, has_entries=False)
        with contextlib.suppress(Exception):
            # Pickling can change which of the parts are identical.
            if type(own) is type(copy) and (
                theirs in (self._known.get(place), self._marks(own, has_entries=False))
                or theirs == self._marks(pickle.loads(dumps(own)), has_entries=False)
            ):
                self._known[place] = theirs
                return self._register(place, own)
        # Only own modules cause a warning. Many objects of libraries differ in each process, such as SciPy's distributions.
        if self.is_users(place[0]):
            self._warn_of_copy(place)
        return copy

    def merge(self, place: Place, values: Any) -> bool:
        """Takes over what the client has changed. Returns whether that replaces something that it had sent before."""
        holder, is_first = _holder(self._objects[place]), place not in self._arrived
        self._arrived.add(place)
        theirs, known = self._marks(values), self._known.get(place)
        if theirs == known:
            return False
        self._known[place], ours = theirs, self._marks(contents(self._objects[place]))
        if known is None and place[0] not in self._used:
            known = ours
        keys = [_WHOLE] if _WHOLE in theirs or _WHOLE in ours else list(ours | theirs)
        for key in keys:
            their, our, old = (marks if key is _WHOLE or marks is None else marks.get(key) for marks in (theirs, ours, known))
            if their == our or known is not None and their == old or self._is_local_path(holder, key):
                continue
            if our != old:
                # In a process pool, the worker's change would have come after the client's.
                keeps_ours = is_first and known is not None or known is None and their is None
                self._warn_of_conflict(place, keeps_ours)
                if keeps_ours:
                    continue
            if key is _WHOLE:
                _replace(holder, values)
            elif key in values:
                holder[key] = values[key]
            elif not is_first or self.is_users(place[0]):  # What a library has imported can differ.
                del holder[key]
        if _WHOLE not in keys and holder.keys() == values.keys() and list(holder) != list(values) and list(ours) == list(known or ()):
            _replace(holder, {key: holder[key] for key in values})
        return not is_first

    def delivered(self) -> dict[Place, object]:
        """The contents of the objects that have been merged with the client's."""
        return {place: contents(self._objects[place]) for place in self._arrived if can_merge(self._objects.get(place))}

    def _is_local_path(self, holder: Any, key: object) -> bool:
        """Whether an entry is a path that the module may have derived from its `__file__`. The client's would be wrong here."""
        value = None if key is _WHOLE else holder.get(key)
        return isinstance(value, str | os.PathLike) and f"{value}{os.sep}".startswith(self._directory)

    def _warn_of_conflict(self, place: Place, keeps_ours: bool) -> None:
        name, winner = ".".join(place), "keep their own" if keeps_ours else "take yours"
        problem = f"both this process and the initializer or calls may have changed the same part of {name}, and workers {winner}"
        self._notes.append(f"{problem}: change it on one side only, or write {name} in your functions to use that of the worker")
