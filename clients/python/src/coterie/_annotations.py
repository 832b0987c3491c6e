"""Pickles the annotations, type aliases and type variables of a script, which a process pool never needs to evaluate or copy."""

from __future__ import annotations

import contextlib
import functools
import importlib
import sys
import typing
from types import FunctionType
from typing import Any

#: From Python 3.14, an annotation is evaluated when it is first read, and may name what only a type checker imports.
ARE_DEFERRED = sys.version_info >= (3, 14)
_ALIAS = getattr(typing, "TypeAliasType", None)
_VARIADIC = getattr(typing, "TypeVarTuple", None)
#: The types of the objects that `Reducer` may take.
KINDS = frozenset({_ALIAS, _VARIADIC, typing.ForwardRef, typing.NewType, typing.ParamSpec, typing.TypeVar} - {None})


def _evaluated(text: str, owner: Any) -> object:
    names = getattr(owner, "__globals__", None) or getattr(sys.modules.get(owner.__module__), "__dict__", {})
    with contextlib.suppress(Exception):
        return eval(text, names, {each.__name__: each for each in owner.__type_params__})
    return text


def of(owner: FunctionType | type) -> dict[str, object]:
    """The owner's annotations. One that cannot be evaluated is its text, as under `from __future__ import annotations`."""
    try:
        return owner.__annotations__
    except Exception:
        library = importlib.import_module("annotationlib")
        return {name: _evaluated(text, owner) for name, text in library.get_annotations(owner, format=library.Format.STRING).items()}


def readable(function: FunctionType) -> FunctionType:
    """The function, or a twin if cloudpickle would fail to read its annotations."""
    with contextlib.suppress(Exception):
        if function.__annotations__ is not None:
            return function
    twin = FunctionType(function.__code__, function.__globals__, function.__name__, function.__defaults__, function.__closure__)
    for name in ("__qualname__", "__module__", "__doc__", "__kwdefaults__", "__dict__"):
        setattr(twin, name, getattr(function, name))
    twin.__annotations__ = of(function)
    return twin


def _value_of_alias(held: list[Any], *parameters: Any) -> object:
    (value,) = held
    if isinstance(value, Exception):
        raise value
    own = {each.__name__: next(iter(each)) if type(each) is _VARIADIC else each for each in parameters}
    used = () if isinstance(value, type) else getattr(value, "__parameters__", ())
    return value[tuple(own.get(each.__name__, each) for each in used)] if used and own else value


def _make_alias(name: str, module: str, parameters: list[str], held: list[Any]) -> object:
    """Only the `type` statement makes an alias whose value is read later, so that the value can contain the alias."""
    names = {"__name__": module, "_value": functools.partial(_value_of_alias, held)}
    declared = f"[{', '.join(parameters)}]" if parameters else ""
    exec(f"type {name}{declared} = _value({', '.join(each.lstrip('*') for each in parameters)})", names)
    return names[name]


def _make_reference(text: str, module: str | None) -> object:
    return typing.ForwardRef(text, module=module)


def _is_found_by_name(obj: Any) -> bool:
    return obj.__module__ != "__main__" and getattr(sys.modules.get(obj.__module__), obj.__name__, None) is obj


class Reducer:
    """Belongs to one pickler."""

    def __init__(self) -> None:
        #: A list with the value of each alias. The pickler remembers a list before its items, which ends the recursion of an alias.
        self._held: dict[object, list[object]] = {}

    def reduce(self, obj: Any) -> tuple[Any, ...] | None:
        kind: Any = type(obj)
        if kind is typing.ForwardRef:  # It refers to the globals and cells of its owner.
            return _make_reference, (obj.__forward_arg__, obj.__forward_module__)
        if _is_found_by_name(obj):
            return None
        if kind is typing.NewType:
            return kind, (obj.__name__, obj.__supertype__), {"__module__": obj.__module__}
        if kind is _ALIAS:
            return self._reduce_alias(obj)
        with contextlib.suppress(NameError):
            if kind is typing.TypeVar and (obj.__bound__, obj.__constraints__):
                return None  # cloudpickle can read these, and keeps the variable's identity.
        return kind, (obj.__name__,)

    def _reduce_alias(self, alias: Any) -> tuple[Any, ...]:
        if alias not in self._held:
            try:
                self._held[alias] = [alias.__value__]
            except Exception as error:
                self._held[alias] = [error]
        stars = {typing.ParamSpec: "**", _VARIADIC: "*"}
        parameters = [stars.get(type(each), "") + each.__name__ for each in alias.__type_params__]
        return _make_alias, (alias.__name__, alias.__module__, parameters, self._held[alias])
