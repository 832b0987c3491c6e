"""In a worker: fails a call at the moment when it reads a variable or a global that only the client has.

Neither is sent on a guess, because it may be a secret, and the code that names it may never run.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Iterator
from types import CodeType
from typing import Any

from .._protocol import Reach
from .._refusals import refusal
from .._state import _definitions
from .._state._marks import is_installed

#: The variables that are withheld, and those of them that no call has deleted.
_guarded: set[str] = set()
_variables: set[str] = set()
#: The names of the script's globals in the client. Empty unless calls look up globals by name.
script_globals: set[str] = set()
_BY_NAME = "workers get only the globals that functions use directly: keep such values in a dictionary, or pass them as arguments"


def _calling_code() -> CodeType | None:
    """The user's code, if that has called the guard. A library that reads the same name has a default for it."""
    frame: Any = sys._getframe(1)
    while frame and frame.f_globals.get("__name__") in (__name__, "coterie._worker._main_module", "os", "posixpath", "collections.abc"):
        frame = frame.f_back
    is_users = frame and not is_installed(frame.f_code.co_filename) and not frame.f_globals.get("__name__", "").startswith("coterie.")
    return frame.f_code if is_users else None


def is_called_by_user() -> bool:
    return _calling_code() is not None


def _check_variable(name: object) -> None:
    """For a name that the worker lacks."""
    if isinstance(name, str) and name in _variables and is_called_by_user():
        raise refusal(f"the call reads the variable {name}, which workers do not get: pass env={{{name!r}: os.environ[{name!r}]}}")


def _prefixes(code: CodeType) -> Iterator[str]:
    """The strings with which the code may pick variables from a listing."""
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from _prefixes(constant)
        elif "startswith" in code.co_names:
            yield from (each for each in (constant if type(constant) is tuple else [constant]) if isinstance(each, str) and len(each) > 1)


class _CopiedEnvironment(dict[str, str]):
    def __missing__(self, name: str) -> str:
        _check_variable(name)
        raise KeyError(name)

    def get(self, name: str, default: Any = None) -> Any:
        try:
            return self[name]
        except KeyError:
            return default

    def __reduce__(self) -> tuple[Any, ...]:
        return dict, (dict(self),)


class _Environment(type(os.environ)):  # type: ignore[misc]
    def __getitem__(self, name: str) -> Any:
        try:
            return super().__getitem__(name)
        except KeyError:
            _check_variable(name)
            raise

    def __iter__(self) -> Iterator[str]:
        """A listing as such is sound, as when it is passed on to a program."""
        if (code := _calling_code()) and (prefixes := tuple(_prefixes(code))):
            for name in sorted(_variables.difference(super().__iter__())):
                if name.startswith(prefixes):
                    _check_variable(name)
        yield from super().__iter__()

    def copy(self) -> dict[str, str]:
        return _CopiedEnvironment(self)

    def __delitem__(self, name: str) -> None:
        _variables.discard(name)
        super().__delitem__(name)

    def pop(self, name: str, *default: object) -> Any:
        if default:
            _variables.discard(name)
        return super().pop(name, *default)


def check_global(name: object) -> None:
    """For a name that the worker lacks."""
    if name in script_globals and is_called_by_user():
        raise refusal(f"the call looks up the global {name} by its name, but {_BY_NAME}")


class Globals(dict[str, Any]):
    """What `globals()` gives the script's functions: a copy that passes changes on. `eval` accepts nothing but a `dict`."""

    def __init__(self, names: dict[str, Any]) -> None:
        super().__init__(names)
        self._names = names

    def __missing__(self, name: str) -> Any:
        if name not in self._names:
            check_global(name)
        return self._names[name]

    def __contains__(self, name: object) -> bool:
        if name not in self._names:
            check_global(name)
        return name in self._names

    def get(self, name: str, default: Any = None) -> Any:
        return self._names[name] if name in self else default

    def __setitem__(self, name: str, value: object) -> None:
        super().__setitem__(name, value)
        self._names[name] = value

    def __delitem__(self, name: str) -> None:
        super().pop(name, None)
        del self._names[name]

    def update(self, *args: Any, **values: Any) -> None:
        for name, value in dict(*args, **values).items():
            self[name] = value

    def setdefault(self, name: str, default: Any = None) -> Any:
        if name not in self:
            self[name] = default
        return self._names[name]

    def pop(self, name: str, *default: Any) -> Any:
        super().pop(name, None)
        return self._names.pop(name, *default)

    def _whole(self) -> dict[str, Any]:
        if script_globals - self._names.keys() and is_called_by_user():
            raise refusal(f"the call lists the script's globals, but {_BY_NAME}")
        return self._names

    def __iter__(self) -> Iterator[str]:
        return iter(self._whole())

    def keys(self) -> Any:
        return self._whole().keys()

    def values(self) -> Any:
        return self._whole().values()

    def items(self) -> Any:
        return self._whole().items()

    def copy(self) -> dict[str, Any]:
        return self._whole().copy()


def _globals() -> dict[str, Any]:
    return Globals(sys._getframe(1).f_globals)


def install(reach: Reach) -> None:
    if new := set(reach.variables) - _guarded:
        _guarded.update(new)
        _variables.update(new)
        os.environ.__class__ = _Environment
    if reach.script_globals:
        script_globals.update(reach.script_globals)
        _definitions.override_builtin("globals", _globals)
