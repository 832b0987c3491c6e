"""In the client: finds the files that calls have missed or removed, from the notes of `_looks`."""

from __future__ import annotations

import contextlib
import glob
import os
import sys
from collections.abc import Iterable, Iterator
from pathlib import Path

from .._files._archive import is_key
from .._files._windows import with_slashes
from .._protocol import Look


def _lacking(look: Look) -> Iterator[str]:
    if not look.pattern:
        return filter(os.path.exists, [look.path])
    found = set(look.found)
    names = map(with_slashes, glob.iglob(look.pattern, root_dir=look.path, recursive=True))
    return (os.path.join(look.path, name) for name in names if name not in found)


def _is_data(path: str) -> bool:
    """False for loaded code, environments, keys and this process's own output, which many listed folders have and no call misses."""
    parts = with_slashes(path).split("/")
    if {"__pycache__", "site-packages"}.intersection(parts) or os.path.exists(os.path.join(path, "pyvenv.cfg")):
        return False
    with contextlib.suppress(OSError):
        if os.path.isfile(path) and is_key(Path(path)):  # It is left out on purpose, with a warning of its own.
            return False
    own_files: list[int | str] = [1, 2]
    if path.endswith(".py"):
        files = (getattr(module, "__dict__", {}).get("__file__") for module in sys.modules.copy().values())
        own_files += [file for file in files if isinstance(file, str) and os.path.basename(file) == parts[-1]]
    for own in own_files:
        with contextlib.suppress(OSError):
            if os.path.samestat(os.stat(path), os.stat(own)):
                return False
    return True


def missed(looks: Iterable[Look]) -> str | None:
    """A warning about the first file that the client has and a call has missed."""
    for path in filter(_is_data, (path for look in looks for path in _lacking(look))):
        remedy = "ship it with files=, or with workdir= unless git ignores it, and use a relative path within the working directory"
        return f"a call has looked for {path}, which its worker does not have: {remedy}"
    return None


def kept(removed: Iterable[str]) -> str | None:
    """A warning about the first file that a call has removed and the client still has."""
    for path in filter(os.path.lexists, removed):
        remedy = "do that in the client, or pass here=True if the nodes share the folder"
        return f"a call has removed or renamed {path} only in its worker, so it is still here: {remedy}"
    return None
