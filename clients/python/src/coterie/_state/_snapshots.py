"""Undoes changes to containers and plain objects in place, so that whatever refers to them is unaffected."""

from __future__ import annotations

import contextlib
import itertools
import operator
from collections.abc import Iterable
from types import FunctionType, ModuleType
from typing import Any

from .._attributes import CONTAINERS, is_plain
from ._shared import contents, holder_of, refill

#: A snapshot covers this many objects within each value, the outermost first.
_PARTS = 10_000


def _has_contents(value: object) -> bool:
    kind: type = type(value)
    return kind in CONTAINERS or is_plain(kind) and not issubclass(kind, type | FunctionType | ModuleType)


def _items(held: Any) -> Iterable[object]:
    return itertools.chain(held, held.values()) if isinstance(held, dict) else held


class Snapshot:
    def __init__(self, values: Iterable[object]) -> None:
        self._saved: dict[int, tuple[object, Any]] = {}
        for value in values:
            parts = [value]
            for part in parts:
                if id(part) not in self._saved and _has_contents(part):
                    with contextlib.suppress(TypeError):  # A class of a library that only looks plain.
                        self._saved[id(part)] = part, (held := contents(part))
                        parts += itertools.islice(_items(held), _PARTS - len(parts))

    def restore(self) -> None:
        for part, held in self._saved.values():
            now = contents(part)
            if len(now) != len(held) or not all(map(operator.is_, _items(now), _items(held))):
                refill(holder_of(part), held)
