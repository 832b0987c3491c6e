"""The fields of a request for a job that runs in the submitter's directory."""

from __future__ import annotations

import contextlib
import os
import time
import warnings

from ._archive import StrPath
from ._errors import JobWarning


def directory(here: bool | StrPath | None) -> str | None:
    """The absolute path that `here` stands for."""
    if here is None or here is False:
        return None
    return os.path.realpath("." if here is True else here)


def _mark(path: str) -> bool:
    """Advances the time of the status change, which a copy on a cloned disk lacks. False if this user may not."""
    # The owner can leave the modification time alone. Others need write access, and must set both times to the present.
    with contextlib.suppress(OSError):
        os.utime(path, ns=(time.time_ns(), os.stat(path).st_mtime_ns))
        return True
    with contextlib.suppress(OSError):
        os.utime(path)
        return True
    return False


def fields(here: bool | StrPath | None) -> dict[str, str]:
    """`here`, and what tells the directory from another one at the same path on a node."""
    if (path := directory(here)) is None:
        return {}
    if not os.path.isdir(path):
        return {"here": path}
    if not _mark(path):
        consequence = "a node with an equal local copy would use that"
        warnings.warn(f"you cannot write to {path}, so nodes cannot prove that they share it; {consequence}", JobWarning, stacklevel=4)
    status = os.stat(path)
    return {"here": path, "hereIdentity": f"{status.st_ino}:{status.st_ctime_ns}"}
