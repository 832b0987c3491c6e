"""Passes on the warning filters and NumPy's handling of errors, which a forked process would inherit."""

from __future__ import annotations

import contextlib
import importlib
import itertools
import sys
import warnings
from collections.abc import Container, Sequence
from typing import Any

_NUMPY_DEFAULTS = {"divide": "warn", "over": "warn", "under": "ignore", "invalid": "warn"}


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
