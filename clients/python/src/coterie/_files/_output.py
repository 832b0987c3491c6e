"""Installs the files that shards have written into a directory, by the rules of `coterie scatter --out`."""

from __future__ import annotations

import io
import itertools
import os
import secrets
import shutil
import tarfile
from collections.abc import Iterator
from pathlib import Path, PurePosixPath

from .._errors import CoterieError
from ._archive import StrPath

#: The search for files that the job did not write ends after so many.
_OTHERS_LIMIT = 10_000


class OutputFolder:
    """Each file appears whole, and replaces one from before the job. No link is followed, and nothing is deleted."""

    def __init__(self, directory: StrPath) -> None:
        self._top = Path(directory)
        self._top.mkdir(parents=True, exist_ok=True)
        #: Who wrote each file or link.
        self._owners: dict[PurePosixPath, str] = {}
        #: Who made each folder first.
        self._folders: dict[PurePosixPath, str] = {}
        self._clashes: dict[str, None] = {}

    @property
    def clash(self) -> CoterieError | None:
        """Why the delivery has failed, if two shards have written one name."""
        if not self._clashes:
            return None
        more = len(self._clashes) - 1
        message = next(iter(self._clashes)) + (f", and {more} more {'file clashes' if more == 1 else 'files clash'}" if more else "")
        remedy = "put the input's name, or with index= $COTERIE_SHARD, into the file's name"
        return CoterieError("conflict", message, f"the first of each name and all other files are delivered; {remedy}")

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
                (self._top / (path if entry.isdir() else path.parent)).mkdir(parents=True, exist_ok=True)
                for folder in (path, *path.parents) if entry.isdir() else path.parents:
                    self._folders.setdefault(folder, owner)
                if not entry.isdir():
                    self._write(archive, entry, self._top / path)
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
            target = self._top / part
            if os.path.lexists(target) and (target.is_dir() and not target.is_symlink()) != (part != path or entry.isdir()):
                message = f"cannot install {self._top / path} of {owner}: {target} is in the way"
                raise CoterieError("conflict", message, "remove it, or choose another directory")

    def _write(self, archive: tarfile.TarFile, entry: tarfile.TarInfo, target: Path) -> None:
        staged = target.with_name(f".coterie-{secrets.token_hex(8)}")
        try:
            if entry.issym():
                staged.symlink_to(entry.linkname)
            elif content := archive.extractfile(entry):
                with open(os.open(staged, os.O_WRONLY | os.O_CREAT | os.O_EXCL, entry.mode & 0o777), "wb") as file:
                    shutil.copyfileobj(content, file)
            staged.replace(target)
        finally:
            staged.unlink(missing_ok=True)

    def _others(self) -> Iterator[str]:
        for directory, folders, files in os.walk(self._top):
            folders[:] = [name for name in folders if not name.startswith(".")]
            paths = (PurePosixPath(Path(directory, name).relative_to(self._top)) for name in files if not name.startswith("."))
            yield from (str(path) for path in paths if path not in self._owners)

    def doubt(self) -> str | None:
        """Why a strict job fails: it has returned no file, or the folder has other files too."""
        if not self._owners:
            return f"no file was returned for {self._top} (write them into $COTERIE_OUT)"
        return (warning := self.other_files_warning()) and f"{warning} (remove them, or choose another folder)"

    def other_files_warning(self) -> str | None:
        """A warning if the folder has files from before the job, which may be mistaken for its results."""
        if not (others := sorted(itertools.islice(self._others(), _OTHERS_LIMIT))):
            return None
        count = f"{'at least ' * (len(others) == _OTHERS_LIMIT)}{len(others)} file{'s' * (len(others) > 1)}"
        return f"{self._top} also has {count} that this job did not write: {', '.join(others[:3] + ['…'] * (len(others) > 3))}"
