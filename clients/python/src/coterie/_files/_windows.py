"""Where the names and modes of files on Windows differ from those on the nodes."""

from __future__ import annotations

import os
import posixpath
import re
import sys
from collections.abc import Container

#: Separators, drives and streams, wildcards, what Windows drops at the end of a name, and the first letter of a device.
_SPECIAL = re.compile(r'[<>:"\\|?*\x00-\x1f]|[. ]\Z|\A(?=(CON|PRN|AUX|NUL|CONIN\$|CONOUT\$|(COM|LPT)[0-9¹²³]) *(\.|\Z)).', re.IGNORECASE)
_PATH_LENGTH = 4096


def is_windows() -> bool:
    return sys.platform == "win32"


def usable_name(name: str) -> str:
    """One part of a path. On Windows, the characters that would make it anything but an ordinary file become `%XX`."""
    return _SPECIAL.sub(lambda found: f"%{ord(found[0]):02X}", name) if is_windows() and name not in (".", "..") else name


def with_slashes(path: str | os.PathLike[str]) -> str:
    return os.fspath(path).replace("\\", "/") if is_windows() else os.fspath(path)


def shipped_name(text: str, shipped: Container[str]) -> str | None:
    """If a text names a shipped file with the backslashes of Windows, as `glob.glob` does, that name with slashes."""
    if "\\" in text and len(text) < _PATH_LENGTH and is_windows() and posixpath.normpath(name := with_slashes(text)) in shipped:
        return name
    return None


def file_mode(mode: int, start: bytes) -> int:
    """Windows has no modes, so there a file is executable if it begins as a script or a program of Linux does."""
    return (0o755 if start.startswith((b"#!", b"\x7fELF")) else 0o644) if is_windows() else mode
