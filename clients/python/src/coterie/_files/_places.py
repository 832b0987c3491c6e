"""Gives each returned file a place of its own in a folder, also on a disk that takes two names for one or cannot store a name."""

from __future__ import annotations

import contextlib
import itertools
import os
import stat
import tempfile
import unicodedata
from pathlib import Path, PurePosixPath
from typing import NamedTuple

from .._errors import CoterieError
from ._windows import usable_name

_JUNCTION = 0xA0000003


class _Installed(NamedTuple):
    path: Path
    owner: str


def _status(path: Path) -> os.stat_result | None:
    with contextlib.suppress(OSError):
        return path.lstat()
    return None


def is_real_folder(path: Path) -> bool:
    """False for a link to one."""
    return bool((status := _status(path)) and stat.S_ISDIR(status.st_mode) and getattr(status, "st_reparse_tag", 0) != _JUNCTION)


def likeness(path: Path) -> str:
    """Equal for paths that a disk may take for one."""
    return "/".join(unicodedata.normalize("NFD", part.upper().casefold()).rstrip(". ") for part in path.parts)


def clash_error(problems: list[str], outcome: str) -> CoterieError:
    more = len(problems) - 1
    return CoterieError(
        "conflict", problems[0] + (f", and {more} more {'file clashes' if more == 1 else 'files clash'}" if more else ""), outcome
    )


class Places:
    def __init__(self, top: Path) -> None:
        self._top = top
        self._places: dict[PurePosixPath, Path] = {PurePosixPath(): top}
        self._by_inode: dict[tuple[int, int], _Installed] = {}
        self._by_likeness: dict[str, list[_Installed]] = {}
        #: A sentence for each file that has not got its name.
        self.problems: list[str] = []

    def find(self, name: PurePosixPath, is_folder: bool, owner: str) -> Path:
        """Where `name` would be written now. It must be relative, and without `..`."""
        return self._choose(name, is_folder, owner)[0]

    def claim(self, name: PurePosixPath, is_folder: bool, owner: str) -> Path:
        """Chooses the place, and makes the folders. The caller writes a file there, and then calls `note`."""
        for part in (*reversed(name.parents), name):
            is_made = part != name or is_folder
            place, problem = self._choose(part, is_made, owner)
            if is_made:
                place.mkdir(parents=True, exist_ok=True)
            if part not in self._places:
                self._places[part] = place
                self._by_likeness.setdefault(likeness(place), []).append(_Installed(place, owner))
                self.problems += filter(None, [problem])
                if is_made:
                    self.note(place, owner)
        return self._places[name]

    def note(self, place: Path, owner: str) -> None:
        # The inode of a file with further hard links does not tell its spellings.
        if (status := _status(place)) and status.st_ino and (status.st_nlink <= 1 or stat.S_ISDIR(status.st_mode)):
            self._by_inode[status.st_dev, status.st_ino] = _Installed(place, owner)

    def error(self) -> CoterieError | None:
        remedy = "all files are delivered; give them names that differ in more than case, and that this system can store"
        return clash_error(self.problems, remedy) if self.problems else None

    def is_installed(self, path: Path) -> bool:
        return self._installed_at(path) is not None

    def _choose(self, name: PurePosixPath, is_folder: bool, owner: str) -> tuple[Path, str | None]:
        if name in self._places:
            return self._places[name], None
        wanted = self.find(name.parent, True, owner) / usable_name(name.name)
        problem = None if wanted.name == name.name else f"Windows cannot store the name {str(name)!r} of {owner}"
        if (other := self._installed_at(wanted)) and not (is_folder and is_real_folder(wanted)):
            problem = f"this disk takes {wanted} of {owner} for {other.path} of {other.owner}"
            tag = owner.replace(" ", "-")
            tags = itertools.chain([tag], (f"{tag}-{number}" for number in itertools.count(2)))
            wanted = next(itertools.filterfalse(self.is_installed, (wanted.parent / usable_name(f"{wanted.name}.~{tag}~") for tag in tags)))
        return wanted, problem and f"{problem}, so it is saved as {wanted}"

    def _installed_at(self, path: Path) -> _Installed | None:
        """The returned file that the disk finds under this path."""
        if not (status := _status(path)):
            return None
        known = self._by_inode.get((status.st_dev, status.st_ino))
        if known and (now := _status(known.path)) and os.path.samestat(now, status):
            return known
        # Some disks give each spelling an inode number of its own, or have none.
        return next((other for other in self._by_likeness.get(likeness(path), []) if self._takes_for_one(other.path, path)), None)

    def _takes_for_one(self, first: Path, second: Path) -> bool:
        if str(first) == str(second):
            return True
        with tempfile.TemporaryDirectory(prefix=".coterie-", dir=self._top) as trial:
            (trial / first.relative_to(self._top)).mkdir(parents=True)
            return (trial / second.relative_to(self._top)).exists()
