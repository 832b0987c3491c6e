"""Remembers which local files a job was given, and their state at that time, so that a delivery replaces no later edit.

The command line reads and writes the same records; `UploadedFiles.swift` describes their format.
"""

from __future__ import annotations

import contextlib
import os
import secrets
import stat
import time
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any, NamedTuple

from ._archive import StrPath

#: The oldest records are removed beyond these limits.
_KEPT_RECORDS, _KEPT_BYTES = 1_000, 128 << 20


class _Stamp(NamedTuple):
    size: int
    modified: int
    changed: int
    mode: int
    links: int

    def has_content_of(self, other: _Stamp) -> bool:
        """An editor can restore the modification time, but not the change time. `chmod` and `ln` also advance the latter."""
        return self[:2] == other[:2] and (self.changed == other.changed or self[3:] != other[3:])


def _stamp(path: str) -> _Stamp | None:
    """Of a link's target, if that is a regular file. None for anything but files and links."""
    with contextlib.suppress(OSError):
        status = os.lstat(path)
        if stat.S_ISLNK(status.st_mode) and os.path.isfile(path):
            status = os.stat(path)
        if stat.S_ISREG(status.st_mode) or stat.S_ISLNK(status.st_mode):
            return _Stamp(status.st_size, status.st_mtime_ns, status.st_ctime_ns, stat.S_IMODE(status.st_mode), status.st_nlink)
    return None


def _lines(stamps: Mapping[str, _Stamp]) -> bytes:
    return b"".join(os.fsencode(f"{' '.join(map(str, stamp))} {path}\0") for path, stamp in stamps.items())


def record_path(id: str) -> Path:
    """Raises `RuntimeError` for a user without a home."""
    return Path(os.environ.get("XDG_STATE_HOME") or Path.home() / ".local/state", "coterie", "uploads", id)


class Uploads:
    def __init__(self) -> None:
        #: By absolute path, in which only the last name can be a link.
        self._stamps: dict[str, _Stamp] = {}
        self._taken_at = time.time_ns()
        self._file: Path | None = None
        self._folders: dict[str, str] = {}
        self._namesakes: dict[str, list[str]] | None = None
        #: False if the job was given files, but not by this account of this machine.
        self.are_known = True

    @classmethod
    def of(cls, status: Mapping[str, Any]) -> Uploads:
        """The record of the job with this document."""
        if stored := cls._read(status["id"], status.get("submittedAt", "-")):
            return stored
        uploads = cls()
        if given_at := status.get("filesGivenAtMilliseconds"):
            uploads.are_known, uploads._taken_at = False, given_at * 1_000_000
        return uploads

    @classmethod
    def _read(cls, id: str, submitted: str | None) -> Uploads | None:
        with contextlib.suppress(OSError, RuntimeError, ValueError):
            uploads = cls()
            uploads._file = record_path(id)
            # What follows the last zero byte is empty, or a line whose writer was interrupted.
            head, *lines, _ = os.fsdecode(uploads._file.read_bytes()).split("\0")
            version, stored, taken_at = head.split(" ")
            uploads._taken_at = int(taken_at)
            for line in lines:
                size, modified, changed, mode, links, path = line.split(" ", 5)
                uploads._stamps[path] = _Stamp(int(size), int(modified), int(changed), int(mode), int(links))
            if version == "1" and submitted in (None, stored):
                return uploads
        return None

    def inherit(self, ids: Iterable[str]) -> None:
        """The inputs of earlier stages count as the job's own, because its results may replace them."""
        for other in filter(None, (self._read(id, None) for id in ids)):
            self._stamps = other._stamps | self._stamps
            self._taken_at = min(self._taken_at, other._taken_at)

    def add(self, sources: Iterable[object]) -> None:
        """Takes the present state of those that are paths as the one that may be replaced. Call this before they are read."""
        new: dict[str, _Stamp] = {}
        for path in (source for source in sources if isinstance(source, Path)):
            for place in {self._place(path), *([os.path.realpath(path)] if path.is_symlink() else [])}:
                if stamp := _stamp(place):
                    new[place] = stamp
        self._stamps |= new
        if self._file and new:
            with contextlib.suppress(OSError), open(self._file, "ab") as file:
                file.write(_lines(new))

    def save(self, status: Mapping[str, Any]) -> None:
        """Stores the record for the job with this document if that is possible, and removes old ones."""
        if not self._stamps:
            return
        with contextlib.suppress(OSError, RuntimeError):
            record = record_path(status["id"])
            for folder in (record.parent.parent, record.parent):
                folder.mkdir(mode=0o700, parents=True, exist_ok=True)
            staged = record.with_name(f"{secrets.token_hex(8)}.new")
            staged.write_bytes(f"1 {status.get('submittedAt', '-')} {self._taken_at}\0".encode() + _lines(self._stamps))
            self._file = staged.replace(record)
            if not (ignore := record.with_name(".gitignore")).exists():  # A home may be the project that a job ships.
                ignore.write_text("*\n")
            others = [(path.stat(), path) for path in record.parent.iterdir() if path not in (record, ignore)]
            total = 0
            for number, (other, path) in enumerate(sorted(others, key=lambda item: -item[0].st_mtime_ns)):
                total += other.st_size
                if number >= _KEPT_RECORDS or total > _KEPT_BYTES:
                    path.unlink()

    def __contains__(self, path: StrPath) -> bool:
        return self._place(path) in self._stamps

    def change_of(self, path: Path) -> str | None:
        """Why a file must not be replaced. None if it is no input, or is as it was uploaded."""
        if self.are_known and not self._stamps or not (now := _stamp(place := self._place(path))):
            return None
        if then := self._stamps.get(place):
            return None if now.has_content_of(then) else "was edited after its upload"
        if max(now.changed, now.modified if os.name == "nt" else 0) > self._taken_at and (not self.are_known or self._may_be_input(place)):
            return "has changed since the job was submitted, and may be its input"
        return None

    def _may_be_input(self, path: str) -> bool:
        """Whether an input of this name has gone, as when its folder was moved, or is the same file by another path."""
        if self._namesakes is None:
            self._namesakes = {}
            for known in self._stamps:
                self._namesakes.setdefault(os.path.basename(known).casefold(), []).append(known)
        inputs = self._namesakes.get(os.path.basename(path).casefold(), [])
        return any(not os.path.lexists(known) or os.path.samestat(os.lstat(known), os.lstat(path)) for known in inputs)

    def _place(self, path: StrPath) -> str:
        folder, name = os.path.split(path if os.path.isabs(path) else os.path.join(os.getcwd(), path))
        if folder not in self._folders:
            self._folders[folder] = os.path.realpath(folder)
        return os.path.join(self._folders[folder], name)
