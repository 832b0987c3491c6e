"""Gives a worker a `__main__` in which `pickle` finds the script's classes and functions, and none of the worker's own."""

from __future__ import annotations

import sys
from types import ModuleType
from typing import Any

from .._state import _definitions
from . import _guards


class _Main(ModuleType):
    def __getattr__(self, name: str) -> object:
        if not name.startswith("__"):
            for names in _definitions.of_script():
                if name in names:
                    return names[name]
            _guards.check_global(name)
        raise AttributeError(f"the worker's __main__ has no attribute {name!r}")

    def __getattribute__(self, name: str) -> Any:
        if name == "__dict__" and _guards.script_globals and _guards.is_called_by_user():
            return _guards.Globals(_definitions.of_script()[0])
        return super().__getattribute__(name)

    def __dir__(self) -> list[str]:
        return [*{*super().__getattribute__("__dict__"), *_guards.script_globals}]


def replace() -> None:
    old, new = sys.modules["__main__"], _Main("__main__")
    vars(new).update(__spec__=old.__spec__, __file__=old.__file__)
    sys.modules["__main__"] = sys.modules["__mp_main__"] = new
