"""Puts the name of a function into the id and the command of its job, which every client shows."""

from __future__ import annotations

import functools
import re
import secrets
import shlex

_NAME_LENGTH = 60
#: An id has at most 63 characters.
_ID_LENGTH = 30


def function_name(function: object) -> str:
    while isinstance(function, functools.partial):
        function = function.func
    if type(function).__name__ == "BatchedCalls" and (calls := getattr(function, "items", None)):  # A batch of joblib.
        return function_name(calls[0][0])
    name = getattr(function, "__qualname__", None) or getattr(function, "__name__", None)
    return (name if type(name) is str else type(function).__name__).rpartition(">.")[2].strip("<>")[:_NAME_LENGTH]


def job_id(function: str = "") -> str:
    words = "-".join(re.findall("[a-z0-9]+", function.lower()))[:_ID_LENGTH].strip("-")
    return "-".join(filter(None, ("python", words, secrets.token_hex(6))))


def titled(leaf: str, function: str) -> str:
    """The name comes first, because lists show only the beginning of a command."""
    return f"COTERIE_FUNCTION={shlex.quote(function)} {leaf}" if function and function.isprintable() else leaf
