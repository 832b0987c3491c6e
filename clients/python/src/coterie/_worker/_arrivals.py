"""In a worker: checks which of the client's changes to the user's modules have arrived, by whatever means."""

from __future__ import annotations

import contextlib
import sys
from collections.abc import Iterator, Sequence

from .._protocol import Change
from .._state._marks import marks_of_global


def _mark(change: Change) -> bytes | None:
    names, name = getattr(sys.modules.get(change.module), "__dict__", {}), change.path[0]
    with contextlib.suppress(Exception):
        return getattr(marks_of_global(change.module, name, names[name]).get(change.path), change.field, None)
    return None


class Arrivals:
    """A context for each call. It checks a change once, around the first call at whose end the module is imported."""

    def __init__(self, changes: Sequence[Change], has_initializer: bool) -> None:
        self._has_initializer = has_initializer
        self._pending: dict[str, list[Change]] = {}
        for change in changes:
            self._pending.setdefault(change.module, []).append(change)
        self._before: dict[Change, bytes | None] = {}
        self._lost: list[str] = []

    def __enter__(self) -> None:
        if self._pending:
            self._before = {change: _mark(change) for module in self._imported() for change in self._pending[module]}

    def __exit__(self, *_: object) -> None:
        for module in list(self._imported()) if self._pending else ():
            for change in self._pending.pop(module):
                after = _mark(change)
                # No warning is due if the call has changed the value, as with a cache or counter, or if the initializer has set it.
                is_kept_up = self._before.get(change, after) != after or self._has_initializer and after not in (change.at_import, None)
                if after != change.now and not is_kept_up:
                    self._lost.append(change.name)

    def take_lost(self) -> list[str]:
        lost, self._lost = self._lost, []
        return list(dict.fromkeys(lost))

    def _imported(self) -> Iterator[str]:
        return (module for module in self._pending if module in sys.modules)
