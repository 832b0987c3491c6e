"""In a worker: tells from a call's exception which program this host lacks."""

from __future__ import annotations

import re
import sys
import traceback
from typing import Any

#: A shell's exit code for a command that it has not found.
_NOT_FOUND = 127
#: The first word of each command of a shell line, after its variables.
_COMMAND = re.compile(r"(?:^|[|;&(\n])\s*(?:\w+=\S*\s+)*([\w/][\w./+-]*)(?=$|[\s|;&)])")


def _candidates(error: Any) -> list[str]:
    frames = [frame.f_globals.get("__name__") for frame, _ in traceback.walk_tb(error.__traceback__)]
    if isinstance(error, FileNotFoundError) and frames[-1:] == ["subprocess"]:
        *_, (frame, _) = traceback.walk_tb(error.__traceback__)
        # A missing working directory gives the same exception.
        return [] if error.filename is None or error.filename == frame.f_locals.get("cwd") else [str(error.filename)]
    if isinstance(error, sys.modules["subprocess"].CalledProcessError) and error.returncode == _NOT_FOUND:
        words = [error.cmd] if isinstance(error.cmd, str) else list(map(str, error.cmd))
        return _COMMAND.findall(words[-1]) if len(words) == 1 or words[-2] == "-c" else []
    return []


def _is_missing(program: str) -> bool:
    import subprocess

    return subprocess.run(["/bin/sh", "-c", 'command -v "$0"', program], capture_output=True).returncode != 0


def missing(error: BaseException | None) -> str | None:
    """Also looks at the error's causes, because libraries wrap it. A relative path names a shipped file, which no other host has either."""
    seen = set()
    while error is not None and id(error) not in seen and "subprocess" in sys.modules:
        seen.add(id(error))
        try:
            for program in _candidates(error):
                if ("/" not in program or program.startswith("/")) and _is_missing(program):
                    return program
        except (OSError, ValueError, TypeError, IndexError):  # There is no shell, or the exception was made by hand.
            return None
        error = error.__cause__ or error.__context__
    return None
