"""Gives a worker a `__main__` in which `pickle` finds the script's classes and functions, and none of the worker's own."""

from __future__ import annotations

import sys
from types import ModuleType

from .._state import _definitions


def _find(name: str) -> object:
    if not name.startswith("__"):
        for names in _definitions.of_script():
            if name in names:
                return names[name]
    raise AttributeError(f"the worker's __main__ has no attribute {name!r}")


def replace() -> None:
    old, new = sys.modules["__main__"], ModuleType("__main__")
    vars(new).update(__spec__=old.__spec__, __file__=old.__file__, __getattr__=_find)
    sys.modules["__main__"] = sys.modules["__mp_main__"] = new
