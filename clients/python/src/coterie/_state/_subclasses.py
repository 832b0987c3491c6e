"""In the client: finds the classes that a forked process would know of, although no call refers to them."""

from __future__ import annotations

import sys
from collections.abc import Container

from .._pickling import classes
from . import _class_hooks
from ._marks import is_users


def with_hooks() -> list[type]:
    """The script's classes whose definition runs the user's code."""
    kinds = (kind for kind in vars(sys.modules["__main__"]).copy().values() if issubclass(type(kind), type))
    owners = ((kind, _class_hooks.owners((type(kind), "", kind.__bases__))) for kind in kinds if kind.__module__ == "__main__")
    return [kind for kind, found in owners if any(is_users(str(each.__module__)) for each in found)]


def of_modules(modules: Container[str]) -> list[type]:
    """The classes that these top-level modules define."""
    found = {name: getattr(module, "__dict__", {}) for name, module in sys.modules.copy().items() if name.partition(".")[0] in modules}
    values = ((name, value) for name in sorted(found) for value in found[name].copy().values())
    return [kind for name, kind in values if issubclass(type(kind), type) and kind.__module__ == name]


def descendants(bases: list[type]) -> list[type]:
    """The subclasses of `bases` and of the script's classes that have been sent. Siblings are in the order of their definition."""
    found: dict[int, type] = {}
    pending = bases + sorted(classes.values(), key=lambda kind: (kind.__module__, kind.__qualname__))
    for base in pending:
        kinds: list[type] = type.__subclasses__(base)
        for kind in kinds:
            if id(kind) not in found:
                found[id(kind)] = kind
                pending.append(kind)
    return list(found.values())
