"""Refuses a node whose release is too old for this client. It is checked once, so no request needs a fallback."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

from .._errors import CoterieError

#: The release before this client's.
OLDEST = (0, 7, 0)


def is_supported(node: Mapping[str, Any]) -> bool:
    """`node` is a member's document, or that of `/v1/version`."""
    return tuple(map(int, re.findall("[0-9]+", str(node.get("version"))))) >= OLDEST


def require_supported(url: str, node: Mapping[str, Any]) -> None:
    if not is_supported(node):
        problem = f"{url} runs Coterie {node.get('version')}, and this client needs {'.'.join(map(str, OLDEST))} or later"
        raise CoterieError("notAllowed", problem, "upgrade the cluster, or install the client of its release")
