"""Puts a returned file in the place of an existing one, without losing an edit of an input or widening a mode."""

from __future__ import annotations

import contextlib
import filecmp
import itertools
import os
import secrets
import stat
from collections.abc import Iterator
from pathlib import Path
from typing import IO

from .._errors import CoterieError
from ._uploads import Uploads
from ._windows import is_windows


@contextlib.contextmanager
def staging(target: Path) -> Iterator[Path]:
    """A hidden name beside the target, for a file that is not whole yet."""
    staged = target.with_name(f".coterie-{secrets.token_hex(8)}")
    try:
        yield staged
    finally:
        staged.unlink(missing_ok=True)


def create(staged: Path, mode: int, target: Path) -> IO[bytes]:
    """Opens a new file, which has no permission that the target lacks."""
    old = target.stat() if not is_windows() and target.is_file() else None
    descriptor = os.open(staged, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode & old.st_mode if old else mode)
    if old and (new := os.fstat(descriptor)).st_gid != old.st_gid:
        try:
            os.fchown(descriptor, -1, old.st_gid)
        except OSError:
            # The members of another group had only the permissions of everybody. Disks without modes refuse this too.
            with contextlib.suppress(OSError):
                os.fchmod(descriptor, new.st_mode & (0o707 | (old.st_mode & 0o7) << 3))
    if old:
        # Only root may keep another user's file theirs.
        with contextlib.suppress(OSError):
            os.fchown(descriptor, old.st_uid, -1)
    return open(descriptor, "wb")


def set_access(path: Path, mode: int, like: os.stat_result | None = None) -> None:
    """Gives a regular file a mode, and the group of `like`, and as root also its owner. Disks without modes refuse that."""
    if is_windows() or not stat.S_ISREG((status := path.lstat()).st_mode):
        return
    if like and status.st_gid != like.st_gid:
        try:
            os.chown(path, -1, like.st_gid)
        except OSError:
            mode &= 0o707 | (like.st_mode & 0o7) << 3
    if mode != status.st_mode & 0o777:
        with contextlib.suppress(OSError):
            path.chmod(mode)
    if like and status.st_uid != like.st_uid:
        with contextlib.suppress(OSError):
            os.chown(path, like.st_uid, -1)


def _are_equal(old: Path, new: Path) -> bool:
    if new.is_symlink():
        return old.is_symlink() and old.readlink() == new.readlink()
    return old.is_file() and filecmp.cmp(old, new, shallow=False)


class Replacer:
    def __init__(self, inputs: Uploads, *, spares_equal_files: bool = False) -> None:
        """With `spares_equal_files`, a file that has the content keeps its inode and time, so that make sees no change."""
        self.inputs, self._spares_equal_files = inputs, spares_equal_files
        #: A sentence for each file that was saved beside an edited input.
        self.problems: list[str] = []

    def move(self, staged: Path, target: Path, owner: str) -> Path:
        """Returns where the content is now."""
        if not (change := self.inputs.change_of(target)):
            if self._spares_equal_files and _are_equal(target, staged):
                set_access(target, staged.lstat().st_mode & 0o777)
                return target
            staged.replace(target)
            if target in self.inputs:
                self.inputs.add([target])
            return target
        if _are_equal(target, staged):  # An earlier delivery has put it there.
            return target
        tag = owner.replace(" ", "-")
        names = (Path(f"{target}.~{tag}{f'-{number}' * (number > 1)}~") for number in itertools.count(1))
        saved = staged.replace(next(name for name in names if not os.path.lexists(name) or _are_equal(name, staged)))
        self.problems.append(f"{target} {change}, so it stays, and the file of {owner} is saved as {saved}")
        return saved

    def error(self, also: CoterieError | None) -> CoterieError | None:
        """Why the delivery has failed, together with another reason."""
        if not self.problems:
            return also
        more = f"; likewise {len(self.problems) - 1} more" * (len(self.problems) > 1) + (f"; also, {also.message}" if also else "")
        return CoterieError("conflict", self.problems[0] + more, "all other files are delivered; compare the two, or submit the job again")
