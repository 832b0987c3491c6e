"""Notices when copying the same large value for each call takes far longer than the calls."""

from __future__ import annotations

import contextlib
import functools
import sys
from collections.abc import Hashable, Iterable, Mapping
from dataclasses import dataclass
from types import FunctionType, MethodType, ModuleType
from typing import Any

from .._pickling import Pickler
from .._protocol import News, Outcome
from .._replies._notices import advise
from .._shipping._packing import PackedFunction
from .._state._values import Part, total_size, values_in
from ._batching import Group

#: The warning needs this many calls, and copies that have taken this long in all and this many times as long as the calls.
_LEAST_CALLS = 5
_LEAST_SECONDS = 2.0
_FACTOR = 4
_REMEMBERED_FUNCTIONS = 1024
#: A longer tuple counts as one value.
_SEARCHED_ITEMS = 8


def _repeated(*parts: Part) -> tuple[int, float]:
    """The bytes of the parts that other calls have too, and their share of all."""
    values = values_in(*parts)
    size = total_size(value for value in values if value.is_shared)
    return size, size and size / (total_size(values) + sum(map(len, parts)))


class _Counter:
    size = 0

    def write(self, data: Any) -> None:
        self.size += memoryview(data).nbytes


def _pickled_size(value: object) -> int:
    counter = _Counter()
    with contextlib.suppress(Exception):  # Only the name in a warning depends on it.
        Pickler(counter).dump(value)
    return counter.size


def _contents(values: Iterable[object], depth: int = 4) -> list[object]:
    """The values that callables and short tuples carry along."""
    found: list[object] = []
    for value in values:
        if isinstance(value, functools.partial) and depth:
            found += _contents([value.func, *value.args, *value.keywords.values()], depth - 1)
        elif type(value) is tuple and len(value) <= _SEARCHED_ITEMS and depth:
            found += _contents(value, depth - 1)
        elif isinstance(value, FunctionType) and depth:
            with contextlib.suppress(ValueError):  # A cell is empty.
                found += _contents([cell.cell_contents for cell in value.__closure__ or ()], depth - 1)
        else:
            found.append(value.__self__ if isinstance(value, MethodType) else value)
    return found


def _name_of_largest(values: Iterable[object], names: Mapping[str, object]) -> str:
    found = {id(value): value for value in values if not isinstance(value, FunctionType | ModuleType | type | int | float)}
    if not found:
        return "the data of a function or class"
    largest = max(found.values(), key=_pickled_size) if len(found) > 1 else found.popitem()[1]
    name = next((name for name, value in names.items() if value is largest and name.strip("_")), "a value")
    return f"{name} (of type {type(largest).__name__})"


@dataclass
class _Tally:
    advice: str
    calls: int = 0
    copy_seconds: float = 0
    run_seconds: float = 0


class Copying:
    """Warns once for an executor. The sums are estimates, so threads share them without a lock."""

    def __init__(self) -> None:
        self._tallies: dict[Hashable, _Tally] = {}
        self._has_warned = False

    def note_call(self, group: Group, function: PackedFunction, carried: Iterable[object], seconds: float) -> None:
        """Takes a group of one call, whose arguments took `seconds` to pickle. `carried` are its callable and its arguments."""
        # All calls of a map share one pickle of the function and its globals.
        in_globals = 0 if group.first else _repeated(group.definitions)[0]
        # A library decides what the calls of its loops carry, so its user could not follow the advice.
        in_call = 0 if function.is_of_library else _repeated(group.function, group.arguments[0])[0]
        if self._has_warned or not (in_globals or in_call):
            return
        group.copy_seconds = seconds * _repeated(group.arguments[0])[1]
        if not group.first:
            group.copy_seconds += function.seconds * _repeated(group.definitions, group.function)[1]
        if group.key in self._tallies:
            return
        if in_globals > in_call:
            value = f"{_name_of_largest(function.globals.values(), function.globals)} among the globals"
            remedy = "submit the calls with one map(), or use it in an initializer=, whose workers keep it and miss your later edits"
        else:
            value = f"{_name_of_largest(_contents(carried), vars(sys.modules['__main__']).copy())} in the callable or its arguments"
            remedy = "let an initializer= store it in a global, or let each call take many items, as with chunksize="
        if len(self._tallies) >= _REMEMBERED_FUNCTIONS:
            self._tallies.clear()
        self._tallies[group.key] = _Tally(f"{value} is copied for each call: {remedy}")

    def note_reply(self, answered: list[tuple[Group, list[Outcome]]], news: News) -> None:
        if self._has_warned or not self._tallies:
            return
        total = sum(outcome.seconds for _, outcomes in answered for outcome in outcomes)
        for group, outcomes in answered:
            if group.copy_seconds is None or not total or not (tally := self._tallies.get(group.key)):
                continue
            share = sum(outcome.seconds for outcome in outcomes) / total
            tally.calls += len(outcomes)
            tally.run_seconds += share * max(0, total - news.load_seconds)
            tally.copy_seconds += group.copy_seconds + share * news.copy_seconds * _repeated(group.function, group.arguments[0])[1]
            if tally.calls >= _LEAST_CALLS and tally.copy_seconds >= max(_LEAST_SECONDS, _FACTOR * tally.run_seconds):
                self._has_warned = True
                times = f"{tally.calls} calls ran for {tally.run_seconds:.1f} s, but copying took {tally.copy_seconds:.1f} s"
                return advise(f"{times}, because {tally.advice}")
