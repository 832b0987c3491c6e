"""The rules of a job that is submitted without `strict`. The cluster chooses them, but the client's own checks come first."""

from __future__ import annotations

import os

from .._connection._transport import Transport

_STRICT_LEVEL = 8


def given_strict(strict: bool | None) -> bool | None:
    """A pod that was applied below the level of strict jobs has this variable, and keeps its rules."""
    return False if strict is None and "COTERIE_LENIENT" in os.environ else strict


def is_strict_by_default(transport: Transport) -> bool:
    return bool(transport.call("GET", "/v1/version")["usableFeatureLevel"] >= _STRICT_LEVEL)
