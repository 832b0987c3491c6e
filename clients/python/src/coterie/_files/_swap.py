"""Takes a user's file from its path without losing it, or an edit of it. `FileSwap.swift` gives the reasons, and uses the same names."""

from __future__ import annotations

import contextlib
import ctypes
import errno
import hashlib
import os
import shutil
import signal
import sys
from pathlib import Path

from ._place_records import text_digest

FOLDER = "d"
_CURRENT_DIRECTORY, _UNLESS_TAKEN, _EXCHANGE = -100, 1, 2


def fingerprint(path: Path, *, follow: bool = False) -> str | None:
    """Tells one content of a path from another. None if it is missing, unreadable, or of another kind."""
    with contextlib.suppress(OSError):
        if path.is_symlink() and not follow:
            return "l" + text_digest(os.readlink(path))
        if path.is_dir():
            return FOLDER
        if path.is_file():
            digest = hashlib.sha256()
            with open(path, "rb") as file:
                while piece := file.read(1 << 18):
                    digest.update(piece)
            return digest.hexdigest()
    return None


def sync(path: Path) -> None:
    """Waits until a file or folder is on its disk, as far as this system can tell."""
    try:
        descriptor = os.open(path, os.O_RDWR if sys.platform == "win32" else os.O_RDONLY)
    except OSError:
        return
    try:
        os.fsync(descriptor)
    except OSError as error:
        if error.errno not in (errno.EINVAL, errno.ENOTSUP):
            raise
    finally:
        os.close(descriptor)


def move(source: Path, target: Path) -> None:
    """Renames a file or link to a free name, or copies it there if that is on another disk."""
    try:
        source.rename(target)
    except OSError as error:
        if error.errno != errno.EXDEV:
            raise
        if not source.is_symlink():
            target.touch(0o600)
        shutil.copy2(source, target, follow_symlinks=False)
        sync(target)
        source.unlink()


def _rename(source: Path, target: Path, flag: int) -> bool:
    """False also where the system or the disk lacks this kind of renaming."""
    call = getattr(ctypes.CDLL(None), "renameat2", None) if sys.platform == "linux" else None
    return call is not None and call(_CURRENT_DIRECTORY, os.fsencode(source), _CURRENT_DIRECTORY, os.fsencode(target), flag) == 0


def _refuses_lease(path: Path) -> bool:
    """Linux refuses a read lease on a file that has a writer, and on most network disks."""
    if sys.platform == "linux" and not path.is_symlink():
        import fcntl

        with contextlib.suppress(OSError), open(path, "rb") as file:
            fcntl.fcntl(file, fcntl.F_SETSIG, signal.SIGURG)  # A writer that breaks the lease would send SIGIO, which ends the process.
            try:
                fcntl.fcntl(file, fcntl.F_SETLEASE, fcntl.F_RDLCK)
            except BlockingIOError:
                return True
    return False


class Swap:
    def __init__(self, path: Path, new: str) -> None:
        self.path = path
        #: Where the user's file is after the swap. An interrupted swap may have left the new file there.
        self.held = path.with_name(f".coterie-{text_digest(f'{new} {path.name}')[:24]}")
        self._fresh = Path(f"{self.held}.new")
        self._fresh.unlink(missing_ok=True)

    def put(self, staged: Path) -> bool:
        """Puts a file at the path. Returns whether another one was there, which is now `held`."""
        try:
            move(staged, self._fresh)
            if _rename(self._fresh, self.path, _UNLESS_TAKEN):
                return False
            if not os.path.lexists(self.path):
                self._fresh.rename(self.path)
                return False
            if not _rename(self._fresh.rename(self.held), self.path, _EXCHANGE):
                self._put_in_two_steps()
            return True
        finally:
            self._fresh.unlink(missing_ok=True)

    def _put_in_two_steps(self) -> None:
        self.held.rename(self._fresh)
        try:
            os.link(self.path, self.held, follow_symlinks=False)
        except (OSError, NotImplementedError):
            self.path.rename(self.held)
        try:
            self._fresh.replace(self.path)
        except OSError:
            if not self.put_back():
                self.held.unlink()
            raise

    def put_back(self) -> bool:
        """Returns the held file to its path, unless that has a new one."""
        return _rename(self.held, self.path, _UNLESS_TAKEN) or not os.path.lexists(self.path) and bool(self.held.rename(self.path))

    def holds(self, examined: os.stat_result) -> bool:
        """Whether the held file has not been written since it had this status, and no process can still write to it."""
        if _refuses_lease(self.held):
            self._fresh.touch()
            has_writer = not _refuses_lease(self._fresh)
            self._fresh.unlink()
            if has_writer:
                return False
        now = self.held.lstat()
        return (now.st_size, now.st_mtime_ns) == (examined.st_size, examined.st_mtime_ns)
