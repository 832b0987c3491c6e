"""Small facts that save a later process some work. Any of them may be missing, and the folder may be deleted at any time."""

from __future__ import annotations

import contextlib
import hashlib
import json
import os
import tempfile
import time
from pathlib import Path
from typing import Any

_KEPT_SECONDS = 30 * 24 * 3600


def _path(key: object) -> Path:
    """Raises `RuntimeError` for a user without a home."""
    folder = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache", "coterie", "python")
    return folder / hashlib.sha256(repr(key).encode()).hexdigest()


def load(key: object) -> Any:
    with contextlib.suppress(OSError, RuntimeError, ValueError):
        return json.loads(_path(key).read_bytes())
    return None


def store(key: object, value: object) -> None:
    with contextlib.suppress(OSError, RuntimeError):
        path = _path(key)
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        with tempfile.NamedTemporaryFile("w", dir=path.parent, delete=False) as file:
            json.dump(value, file)
        os.replace(file.name, path)
        for old in path.parent.iterdir():
            if time.time() - old.stat().st_mtime > _KEPT_SECONDS:
                old.unlink()
