"""The fields of a request for a job that runs in the submitter's directory."""

from __future__ import annotations

import contextlib
import os
import posixpath
import sys
import time
import warnings
from collections.abc import Mapping
from pathlib import Path

from .._errors import JobWarning
from ._archive import StrPath
from ._windows import is_windows, with_slashes


def _on_nodes(here: bool | StrPath | None) -> str | None:
    """On other systems than Linux an absolute path is that of the nodes: here it leads nowhere, or to something else."""
    if sys.platform == "linux" or here is None or isinstance(here, bool):
        return None
    path = with_slashes(here)
    return posixpath.normpath(path) if path.startswith("/") and not (is_windows() and path.startswith("//")) else None


def directory(here: bool | StrPath | None) -> str | None:
    """The absolute path that `here` stands for."""
    if here is None or here is False:
        return None
    if path := _on_nodes(here):
        return path
    if is_windows():
        raise ValueError(
            f"here={here!r} is a folder of this machine: pass its path on the nodes, such as '/home/ada/study', or use workdir="
        )
    return os.path.realpath("." if here is True else here)


def _mark(path: str) -> bool:
    """Advances the directory's ctime, which tells it from a copy on a cloned disk. Returns False if this user may not."""
    # The owner can leave the modification time alone. Others need write access, and must set both times to the present.
    with contextlib.suppress(OSError):
        os.utime(path, ns=(time.time_ns(), os.stat(path).st_mtime_ns))
        return True
    with contextlib.suppress(OSError):
        os.utime(path)
        return True
    return False


def fields(here: bool | StrPath | None) -> dict[str, str]:
    """The field `here`, and `hereIdentity`, which tells the directory from another one at the same path on a node."""
    if (path := directory(here)) is None:
        return {}
    if _on_nodes(here) or not os.path.isdir(path):
        return {"here": path}
    if not _mark(path):
        consequence = "a node with an equal local copy would use that"
        warnings.warn(f"you cannot write to {path}, so nodes cannot prove that they share it; {consequence}", JobWarning, stacklevel=4)
    status = os.stat(path)
    return {"here": path, "hereIdentity": f"{status.st_ino}:{status.st_ctime_ns}"}


def _umask() -> int:
    if is_windows():
        return 0o022  # It reports 0, which would let everyone write to the job's files.
    with contextlib.suppress(OSError):
        for line in Path("/proc/self/status").read_bytes().splitlines():
            if line.startswith(b"Umask:"):
                return int(line.split()[1], 8)
    # os.umask reads the value only by changing it. Files that other threads create meanwhile become private.
    mask = os.umask(0o077)
    os.umask(mask)
    return mask


def umask_field(request: Mapping[str, object]) -> dict[str, int]:
    """The field `hereUmask`, if the job has `here` or `inPlace`, and this process has another umask than the nodes' default."""
    return {"hereUmask": mask} if ("here" in request or request.get("inPlace")) and (mask := _umask()) != 0o022 else {}
