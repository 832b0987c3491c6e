"""Installs the files that shards have written into a directory, by the rules of `coterie scatter --out`."""

from __future__ import annotations

import io
import itertools
import os
import shutil
import tarfile
from collections.abc import Iterator
from pathlib import Path, PurePosixPath

from .._errors import CoterieError
from ._archive import StrPath
from ._places import Places, clash_error, is_real_folder
from ._replacing import Replacer, create, staging
from ._uploads import Uploads
from ._windows import is_windows, usable_name

#: The search for files that the job did not write ends after so many.
_OTHERS_LIMIT = 10_000


class OutputFolder:
    """Each file appears whole, and replaces an older one, except an edited input. No link is followed, and nothing is deleted."""

    def __init__(self, directory: StrPath, inputs: Uploads | None = None) -> None:
        self._top = Path(directory)
        self._top.mkdir(parents=True, exist_ok=True)
        #: Who wrote each file or link.
        self._owners: dict[PurePosixPath, str] = {}
        #: Who made each folder first.
        self._folders: dict[PurePosixPath, str] = {}
        self._clashes: dict[str, None] = {}
        self._places = Places(self._top)
        self._replacer = Replacer(inputs or Uploads(), spares_equal_files=True)

    @property
    def clash(self) -> CoterieError | None:
        """Why the delivery has failed, if a file has not got its name: another shard, this disk or an edited input has prevented that."""
        if not self._clashes:
            return self._replacer.error(also=self._places.error())
        remedy = "put the input's name, or with index= $COTERIE_SHARD, into the file's name"
        outcome = f"the first of each name and all other files are delivered; {remedy}"
        return self._replacer.error(also=clash_error([*self._clashes, *self._places.problems], outcome))

    def install(self, data: bytes, owner: str) -> None:
        """An archive with a name that cannot be used changes nothing. Names that another shard has written are left out."""
        if not data:
            return
        with tarfile.open(fileobj=io.BytesIO(data), mode="r:") as archive:
            entries = {PurePosixPath(entry.name): entry for entry in archive}
            entries = {path: entry for path, entry in entries.items() if not self._is_taken(path, entry, owner)}
            for path in entries:
                self._check(path, entries, owner)
            for path, entry in entries.items():
                target = self._places.claim(path, entry.isdir(), owner)
                for folder in (path, *path.parents) if entry.isdir() else path.parents:
                    self._folders.setdefault(folder, owner)
                if not entry.isdir():
                    self._places.note(self._write(archive, entry, target, owner), owner)
                    self._owners[path] = owner

    def _is_taken(self, path: PurePosixPath, entry: tarfile.TarInfo, owner: str) -> bool:
        name = next((parent for parent in path.parents if parent in self._owners), path)
        first = self._owners.get(name) or (None if entry.isdir() else self._folders.get(name))
        if first:
            self._clashes[f"{first} and {owner} both wrote {self._top / name}"] = None
        return bool(first)

    def _check(self, path: PurePosixPath, entries: dict[PurePosixPath, tarfile.TarInfo], owner: str) -> None:
        entry = entries[path]
        is_below_file = any(parent in entries and not entries[parent].isdir() for parent in path.parents)
        if path.anchor or not path.parts or ".." in path.parts or is_below_file or entry.isdev():
            raise CoterieError("failed", f"the archive of {owner} has an invalid entry {entry.name!r}")
        for part in (*path.parents[:-1], path):
            target = self._places.find(part, is_folder := part != path or entry.isdir(), owner)
            if os.path.lexists(target) and is_real_folder(target) != is_folder:
                message = f"cannot install {self._top / path} of {owner}: {target} is in the way"
                raise CoterieError("conflict", message, "rename it, or choose another directory")

    def _write(self, archive: tarfile.TarFile, entry: tarfile.TarInfo, target: Path, owner: str) -> Path:
        with staging(target) as staged:
            if entry.issym():
                self._link(staged, entry.linkname, target)
            elif content := archive.extractfile(entry):
                mode = 0o666 if is_windows() else entry.mode & 0o777  # There a read-only file could not be replaced by the next run.
                with create(staged, mode, target) as file:
                    shutil.copyfileobj(content, file)
            return self._replacer.move(staged, target, owner)

    def _link(self, staged: Path, text: str, target: Path) -> None:
        try:
            staged.symlink_to(os.sep.join(map(usable_name, text.split("/"))))
            staged.lstat()
        except OSError:
            if not is_windows():
                raise
            staged.write_bytes(os.fsencode(text))
            self._places.problems.append(f"Windows makes links only in Developer Mode, so {target} is a file with the link's text")

    def _others(self) -> Iterator[str]:
        for directory, folders, files in os.walk(self._top):
            folders[:] = [name for name in folders if not name.startswith(".")]
            paths = (Path(directory, name) for name in files if not name.startswith("."))
            others = (path for path in paths if path not in self._replacer.inputs and not self._places.is_installed(path))
            yield from (path.relative_to(self._top).as_posix() for path in others)

    @property
    def has_received_file(self) -> bool:
        return bool(self._owners)

    def other_files_warning(self) -> str | None:
        """A warning if the folder has files from before the job other than its inputs, which may be mistaken for its results."""
        if not self._replacer.inputs.are_known:  # The other files may be just its inputs.
            return None
        if not (others := sorted(itertools.islice(self._others(), _OTHERS_LIMIT))):
            return None
        count = f"{'at least ' * (len(others) == _OTHERS_LIMIT)}{len(others)} file{'s' * (len(others) > 1)}"
        return f"{self._top} also has {count} that this job did not write: {', '.join(others[:3] + ['…'] * (len(others) > 3))}"
