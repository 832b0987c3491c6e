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
Marks = dict[object, object]


def can_merge(obj: object) -> bool:
    """Whether a worker can fill the object later. One that is hashed by its state would be empty when a pickle puts it into a set."""
    kind: type = type(obj)
    return kind in CONTAINERS or is_plain(kind) and kind.__hash__ in (None, vars(object)["__hash__"])


def empty(obj: Any) -> tuple[type, tuple[object, ...]]:
    """The class and the arguments that make an empty object of this kind."""
    return type(obj), (obj.default_factory,) if type(obj) is defaultdict else ((), obj.maxlen) if type(obj) is deque else ()


def contents(obj: Any) -> dict[Any, Any] | list[Any] | set[Any]:
    """A shallow copy of a container's items, or of an object's attributes."""
    holder = holder_of(obj)
    return dict(holder) if isinstance(holder, dict) else set(holder) if isinstance(holder, set) else list(holder)


def holder_of(obj: Any) -> Any:
    return obj if type(obj) in CONTAINERS else vars(obj)


def refill(holder: Any, values: Any) -> None:
    holder.clear()
    if isinstance(holder, dict):
        for key, value in values.items():
            holder[key] = value
    else:
        holder.update(values) if isinstance(holder, set) else holder.extend(values)


def are_counters(*marks: object) -> bool:
    """Whether these marks of an entry are all those of numbers."""
    return all(type(mark) is tuple and mark[0] in (int, float) for mark in marks)


def conflict(name: str) -> RuntimeError:
    problem = f"both the client and its workers have changed {name}, and one change would be lost"
    return RuntimeError(
        f"{problem}: keep what calls change, such as a random number generator, in a global of its own, or use a new executor"
    )


class SharedObjects:
    """A worker's record of the objects that the script shares with modules."""

    def __init__(self, fingerprint: Callable[[object, int], bytes | None]) -> None:
        self._fingerprint = fingerprint
        self._objects: dict[Place, object] = {}
        #: The places of those objects, by their identities.
        self.places: dict[int, Place] = {}
        #: Each object as it was after the import, or as the client has sent it last.
        self._known: dict[Place, Marks] = {}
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
                            self._known[module, name] = self.marks(state, can_merge(value))

    def after_run(self) -> None:
        if len(sys.modules) != len(self._used):
            self._used = set(sys.modules.copy())

    def marks(self, state: Any, has_entries: bool = True) -> Marks:
        def mark(value: object) -> object:
            if type(value) in (str, int, bool, type(None)) or type(value) is float and value == value:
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

    def _rebind(self, place: Place, copy: object) -> None:
        """Gives the user's modules the client's object in place of their own, so that their functions see what the script's do."""
        module = sys.modules[place[0]]
        own = getattr(module, place[1], None)
        setattr(module, place[1], copy)
        for name in filter(self.is_users, sys.modules.copy()) if own is not None else ():
            vars(sys.modules[name]).update({alias: copy for alias, value in attributes(name).items() if value is own})

    def attach(self, place: Place, kind: type, args: tuple[object, ...]) -> object:
        """Returns the module's own object, or an empty one if it has none of this kind. `merge` then fills it."""
        module = import_module(place[0])
        if type(own := getattr(module, place[1], None)) is kind:
            return self._register(place, own)
        if type(self._objects.get(place)) is not kind:
            self._register(place, kind(*args) if kind in CONTAINERS else kind.__new__(kind))  # type: ignore[call-overload]
            self._known[place] = self.marks(contents(self._objects[place]))
        if module:
            self._rebind(place, self._objects[place])
        return self._objects[place]

    def choose(self, place: Place, copy: object) -> object:
        """For an object that cannot be merged, returns the module's own if it equals the client's `copy`, and otherwise installs that."""
        module = import_module(place[0])
        if module is None or (own := getattr(module, place[1], None)) is copy:
            return copy
        self.places.pop(id(own), None)
        theirs = self.marks(copy, has_entries=False)
        with contextlib.suppress(Exception):
            # Pickling can change which of the parts are identical.
            if type(own) is type(copy) and (
                theirs in (self._known.get(place), self.marks(own, has_entries=False))
                or theirs == self.marks(pickle.loads(dumps(own)), has_entries=False)
            ):
                self._known[place] = theirs
                return self._register(place, own)
        # Many objects of libraries differ in each process, such as SciPy's distributions, so those stay as they are.
        if not self.is_users(place[0]):
            return copy
        if place in self._known and self._known[place] != self.marks(own, has_entries=False):
            raise conflict(".".join(place))
        self._known[place] = theirs
        self._rebind(place, copy)
        return self._register(place, copy)

    def merge(self, place: Place, values: Any) -> bool:
        """Takes over what the client has changed. Returns whether that replaces something that it had sent before."""
        holder, is_first = holder_of(self._objects[place]), place not in self._arrived
        theirs, known = self.marks(values), self._known.get(place)
        self._arrived.add(place)
        if theirs == known:
            return False
        ours = self.marks(contents(self._objects[place]))
        if known is None and place[0] not in self._used:
            known = ours
        keys, taken = [_WHOLE] if _WHOLE in theirs or _WHOLE in ours else list(ours | theirs), []
        for key in keys:
            their, our, old = (marks if key is _WHOLE or marks is None else marks.get(key) for marks in (theirs, ours, known))
            if their == our or known is not None and their == old or self._is_local_path(holder, key):
                continue
            if our == old:
                taken.append(key)
            # A forked worker also keeps its own counters, and the entries that it has added.
            elif self.is_users(place[0]) and not (are_counters(their, our) or known is None and their is None):
                raise conflict(".".join(place))
        self._known[place] = theirs
        for key in taken:
            if key is _WHOLE:
                refill(holder, values)
            elif key in values:
                holder[key] = values[key]
            elif not is_first or self.is_users(place[0]):  # What a library has imported can differ.
                del holder[key]
        if _WHOLE not in keys and holder.keys() == values.keys() and list(holder) != list(values) and list(ours) == list(known or ()):
            refill(holder, {key: holder[key] for key in values})
        return not is_first

    def delivered(self) -> list[object]:
        """The objects that have been merged with the client's."""
        return [self._objects[place] for place in self._arrived]

    def _is_local_path(self, holder: Any, key: object) -> bool:
        """Whether an entry is a path that the module may have derived from its `__file__`. The client's would be wrong here."""
        value = None if key is _WHOLE else holder.get(key)
        return isinstance(value, str | os.PathLike) and f"{value}{os.sep}".startswith(self._directory)
