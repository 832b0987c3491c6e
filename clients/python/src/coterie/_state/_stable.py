"""Makes the pickles of equal calls equal in every process, which the result cache goes by.

Whatever still differs only causes a miss. Nothing that a call can use is left out, so a change never hits.
File names and line numbers travel apart: see `_positions`.
"""

from __future__ import annotations

import hashlib
import os
import re
from collections import Counter
from collections.abc import Mapping
from pathlib import PurePath
from types import CodeType
from typing import Any

from .._attributes import index

#: cloudpickle gives each class and type variable a random name, by which a process recognizes its copies.
_TRACKER = re.compile("[0-9a-f]{32}")
#: Replaces cloudpickle's random name, until a worker derives one from the class's definition.
UNTRACKED = "untracked"
_PATH_LENGTH = 4096
_ORDERED = (str, bytes, int, float, bool, type(None))


class Tokens:
    """Gives objects tokens that derive from their names, and not from their addresses, which differ between processes."""

    def __init__(self, salt: str = "", namespaces: Mapping[str, int] | None = None) -> None:
        """With a `salt`, the tokens differ from all others. The first namespace with a name in `namespaces` gets that token."""
        self._salt, self._namespaces = salt, dict(namespaces or {})
        self._tokens: dict[int, int] = {}
        self._counts: Counter[str] = Counter()

    def of(self, value: object) -> int:
        """The value's token. The caller must keep the value alive, because it is recognized by its `id`."""
        if id(value) not in self._tokens:
            if isinstance(value, type):
                name = f"{value.__module__} {value.__qualname__}"
            else:
                name = str(value.get("__name__")) if isinstance(value, dict) else ""
            self._counts[name] += 1
            digest = hashlib.sha256(ascii((self._salt, name, self._counts[name])).encode()).digest()
            self._tokens[id(value)] = self._namespaces.pop(name, int.from_bytes(digest[:12], "big"))
        return self._tokens[id(value)]


def untracked(args: tuple[object, ...], name: str | None) -> tuple[object, ...]:
    """Replaces the random name in cloudpickle's arguments for a class or type variable. The first four have the user's names."""
    return (*args[:4], *(name if type(arg) is str and _TRACKER.fullmatch(arg) else arg for arg in args[4:]))


def _is_ordered(value: object) -> bool:
    return type(value) in _ORDERED or type(value) is tuple and all(map(_is_ordered, value))


class _SortedSet:
    def __init__(self, items: set[Any] | frozenset[Any]) -> None:
        self._items = items

    def __reduce__(self) -> tuple[object, ...]:
        return type(self._items), (sorted(self._items, key=repr),)


class StandIns:
    """The `persistent_id` of a pickler. A worker takes each such id for the object itself.

    The order of a set depends on the process's hash seed, and which strings are identical on what it has interned.
    """

    def __init__(self, earlier: StandIns | None = None) -> None:
        """`earlier` belongs to a pickler whose memo this one continues."""
        self._known: dict[object, object] = {}
        self._earlier: Mapping[object, object] = earlier._known if earlier else {}
        #: What may be the absolute path of a file or folder that the call reads.
        self.paths: set[str] = set()

    def __call__(self, obj: Any) -> object:
        kind = type(obj)
        if kind is str or issubclass(kind, PurePath):
            if (text := str(obj)).startswith("/") and len(text) < _PATH_LENGTH:
                self.paths.add(text)
        elif kind is CodeType and "__file__" in obj.co_names and os.path.isfile(obj.co_filename):
            self.paths.add(os.path.dirname(os.path.abspath(obj.co_filename)))
        if kind is str:
            return self._earlier[obj] if obj in self._earlier else self._known.setdefault(obj, obj)
        # Only sets of plain values are sorted: others may contain themselves. A module's set must stay that module's object.
        if (kind is set or kind is frozenset) and all(map(_is_ordered, obj)) and not index.find(obj):
            return self._earlier.get(id(obj)) or self._known.setdefault(id(obj), _SortedSet(obj))
        return None
