"""In the client: pickles the changes to the user's modules, which `_observed` has found, for `_arrivals` in a worker.

A value travels like a global of the script, so what it shares with modules stays shared, and it counts in the key of the cache.
"""

from __future__ import annotations

import contextlib
import copy
import inspect
import marshal
import os
import sys
from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING, Any, NamedTuple

from .._protocol import Change
from . import _definitions
from ._marks import marks_of_global
from ._readers import outline, readers_of
from ._references import References
from ._values import flatten

if TYPE_CHECKING:
    from .._shipping._packing import Packer

#: The largest value that is sent although no call names it. It may be a data set that only the client needs.
MOST_BYTES = 32 << 20
#: The namespace in which the values travel.
_HOLDER: dict[str, Any] = {"__name__": "changes"}


class Carried(NamedTuple):
    change: Change
    #: What the value refers to. That matters only once calls reach its module.
    references: References


def carry(change: Change, value: object, packer: Packer) -> Carried:
    """Adds the value to the change, or else the reason why it cannot be sent."""
    other = copy.copy(packer)
    other._anchors, other.references = [], References()  # The value arrives before the initializer runs.
    try:
        _definitions.check_size(value, MOST_BYTES)
        data = flatten(other.definitions({((token := other.token(_HOLDER)), change.name): value}))
    except Exception as error:
        reason = f"it exceeds {MOST_BYTES >> 20} MiB" if isinstance(error, OverflowError) else str(error)
        return Carried(change._replace(problem=f"its value cannot be sent ({reason}): set it in an initializer="), References())
    return Carried(change._replace(value=(token, *data)), other.references)


def _value(change: Change) -> object:
    value = vars(sys.modules[change.module])[change.path[0]]
    if len(change.path) == 1:
        return value
    return vars(value)[change.path[1]] if issubclass(type(value), type) else _attribute(value, change.path[1])


def _attribute(obj: object, name: str) -> object:
    found = inspect.getattr_static(obj, name)
    return found.__get__(obj) if inspect.ismemberdescriptor(found) else found


def _computed(module: str, names: list[str]) -> Iterator[Change]:
    """Plain data that the import has computed, perhaps after the change. A path within the module's folder stays the worker's."""
    found = vars(sys.modules[module])
    folder = os.fsencode(os.path.dirname(found.get("__file__") or ""))
    for name in filter(found.__contains__, names):
        with contextlib.suppress(ValueError, KeyError):
            if folder not in marshal.dumps(found[name]):
                yield Change(module, (name,), "state", marks_of_global(module, name, found[name])[name,].state)


def with_values(changes: list[Change], sources: Mapping[str, bytes], packer: Packer) -> list[Carried]:
    """`sources` are those of the imported modules. Of a global, all changes are sent or none, because they may depend on each other."""
    found: dict[str, Carried] = {}
    for change in changes:
        with contextlib.suppress(KeyError, AttributeError):  # Another thread has removed it.
            value, readers = _value(change), readers_of(change.module, change.path[0], sources)
            found[change.name] = carry(change._replace(readers=sorted(readers)), value, packer)
            if type(value) is bool and change.path[-1] in outline(sources[change.module]).flags:
                # Given the flag, a worker would skip the setup that it stands for.
                problem = "it may stand for a setup that a worker has not done: set it in an initializer="
                found[change.name] = Carried(change._replace(problem=problem), References())
            for each in (each for module, names in readers.items() for each in _computed(module, names) if change.field == "state"):
                if each.name not in found and (carried := carry(each, _value(each), packer)).change.value:
                    found[each.name] = carried
    blocked = {(change.module, change.path[0]): change for change, _ in found.values() if change.problem}
    for name, (change, _) in found.items():
        if change.value and (cause := blocked.get((change.module, change.path[0]))):
            found[name] = Carried(change._replace(value=None, problem=f"it goes with {cause.name}, and {cause.problem}"), References())
    return list(found.values())
