"""Passes on the warning filters, NumPy's handling of errors and the `decimal` contexts, which a forked process would inherit."""

from __future__ import annotations

import contextlib
import importlib
import itertools
import sys
import warnings
from collections.abc import Container, Iterator, Sequence
from typing import Any

_NUMPY_DEFAULTS = {"divide": "warn", "over": "warn", "under": "ignore", "invalid": "warn"}
_DECIMAL_DEFAULTS = {
    "prec": 28,
    "rounding": "ROUND_HALF_EVEN",
    "Emin": -999999,
    "Emax": 999999,
    "capitals": 1,
    "clamp": 0,
    "traps": ["DivisionByZero", "InvalidOperation", "Overflow"],
}


def warning_filters() -> list[tuple[Any, ...]]:
    """The client's filters, but none from one that makes every warning an error: that could fail the imports that a worker repeats."""
    filters = itertools.takewhile(lambda each: each[:4] != ("error", None, Warning, None), list(warnings.filters))
    return [
        (action, getattr(message, "pattern", message) or "", category, getattr(module, "pattern", module) or "", line)
        for action, message, category, module, line in filters
        if category.__module__ == "builtins"
    ]


def filter_warnings(filters: Sequence[tuple[Any, ...]]) -> None:
    for each in reversed(filters):
        warnings.filterwarnings(*each)


def decimal_contexts() -> dict[str, dict[str, Any]]:
    """The settings of this thread's context and of the one that new threads copy. Empty if the program has changed neither."""
    if (decimal := sys.modules.get("decimal")) is None:
        return {}
    contexts = {"current": decimal.getcontext(), "default": decimal.DefaultContext}
    found = {
        name: {field: getattr(context, field) for field in _DECIMAL_DEFAULTS if field != "traps"}
        | {"traps": sorted(signal.__name__ for signal, is_trapped in context.traps.items() if is_trapped)}
        for name, context in contexts.items()
    }
    return found if any(settings != _DECIMAL_DEFAULTS for settings in found.values()) else {}


def set_decimal_contexts(contexts: dict[str, dict[str, Any]]) -> None:
    if contexts:
        import decimal

        for name, context in (("current", decimal.getcontext()), ("default", decimal.DefaultContext)):
            for field, value in contexts[name].items():
                setattr(context, field, {each: each.__name__ in value for each in context.traps} if field == "traps" else value)


@contextlib.contextmanager
def keeping_decimal_context() -> Iterator[None]:
    """For the imports that a worker repeats. What they do to the context has preceded the client's own changes."""
    import decimal

    with decimal.localcontext():
        yield


def numpy_errors() -> dict[str, str]:
    """The modes that the program has set, except those that need its callback."""
    modes: dict[str, str] = getattr(sys.modules.get("numpy"), "geterr", dict)()
    return {kind: mode for kind, mode in modes.items() if mode not in (_NUMPY_DEFAULTS.get(kind), "call", "log")}


def set_numpy_errors(modes: dict[str, str], needed: Container[str]) -> None:
    """Applies `modes` once calls use NumPy, and then empties it. What the initializer has set stays."""
    if modes and ("numpy" in needed or "numpy" in sys.modules):
        with contextlib.suppress(ImportError):
            importlib.import_module("numpy").seterr(**(modes | numpy_errors()))
        modes.clear()
