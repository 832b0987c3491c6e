"""Applies the files of an in-place job's shards to a folder, by the rules of `InPlaceDelivery.swift`."""

from __future__ import annotations

import contextlib
import io
import itertools
import os
import secrets
import shutil
import stat
import tarfile
import tempfile
import time
from collections.abc import Container
from pathlib import Path, PurePosixPath
from typing import NamedTuple

from .._errors import CoterieError
from ._archive import StrPath
from ._output import OutputFolder
from ._place_records import Delivered, DeliveredFiles, PlaceRecord, text_digest
from ._places import clash_error, is_real_folder, likeness
from ._replacing import set_access
from ._swap import FOLDER, Swap, fingerprint, move, sync
from ._uploads import Uploads
from ._windows import is_windows

#: The shard number that stands for the merge.
MERGE = -1
_GIVEN = b"cotgiven1\0"


class _Given(NamedTuple):
    """What a shard had found at a path. `GivenFiles.swift` describes the list."""

    is_deleted: bool
    mode: int
    fingerprint: str


def _read(data: bytes) -> tuple[dict[str, int], dict[str, _Given]]:
    """The modes of an archive's entries, and the list that follows them."""
    with tarfile.open(fileobj=io.BytesIO(data), mode="r:") as archive:
        modes = {entry.name: entry.mode & 0o777 for entry in archive}
        ending = data[archive.offset + 2 * tarfile.BLOCKSIZE :]
    given = {}
    for line in itertools.takewhile(bool, ending.split(b"\0")[1:-1] if ending.startswith(_GIVEN) else ()):
        with contextlib.suppress(ValueError):
            kind, mode, content, name = line.decode().split(" ", 3)
            if not {"", ".", ".."} & set(name.split("/")) and not (is_windows() and set(name) & set("\\:")):
                given[name] = _Given(kind == "deleted", int(mode), content)
    return modes, given


def _status(path: Path) -> os.stat_result | None:
    return path.lstat() if os.path.lexists(path) else None


def _is_unchanged(path: Path, old: os.stat_result | None) -> bool:
    return bool(old and (now := _status(path)) and now.st_ctime_ns == old.st_ctime_ns)


def _has(path: Path, content: str | None, wanted: str) -> bool:
    """A shard gets the file behind a link that matches its pattern."""
    return content == wanted or path.is_symlink() and fingerprint(path, follow=True) == wanted


def _is_gone(path: Path, likenesses: Container[str]) -> bool:
    """The system may remember a spelling of a file that has gone under another one, so the folder's list decides then."""
    return path.name not in os.listdir(path.parent) if likeness(path) in likenesses else not os.path.lexists(path)


def _mode(returned: int, given: _Given | None, old: os.stat_result) -> int:
    """A given file keeps its mode, unless the shard has chosen another. Any other gets no permission that the old one lacked."""
    if not given:
        return returned & old.st_mode
    return old.st_mode & 0o777 if returned == given.mode else returned


def _owner(shard: int) -> str:
    return "the merge" if shard == MERGE else f"shard {shard}"


class InPlaceFolder:
    def __init__(self, directory: StrPath, job: str, record: PlaceRecord | None, inputs: Uploads) -> None:
        """`record` is locked, or None if the directory is not that of the job's inputs. Nothing is deleted then."""
        self._root = Path(directory).resolve()
        self._root.mkdir(parents=True, exist_ok=True)
        self._job, self._record, self._inputs = job, record, inputs
        self._delivered = DeliveredFiles(self._root)
        self._prefix = f".coterie-{text_digest(job)[:12]}-"
        self._replaced = self._root / ".coterie-replaced" / f"{time.strftime('%Y-%m-%dT%H%M%SZ', time.gmtime())}-{secrets.token_hex(2)}"
        self._problems: list[str] = []
        #: Says where replaced content is kept, if any is.
        self.notice: str | None = None
        for staging in self._root.glob(f"{self._prefix}*") if record else ():
            shutil.rmtree(staging, ignore_errors=True)

    @property
    def clash(self) -> CoterieError | None:
        return clash_error(self._problems, "all other files are delivered, and none is lost") if self._problems else None

    def apply(self, data: bytes, shard: int) -> None:
        if not data or self._record and shard in self._record.applied:
            return
        known = len(self._problems)
        modes, given = _read(data)
        with tempfile.TemporaryDirectory(prefix=self._prefix, dir=self._root) as staging:
            (unpacked := OutputFolder(staging)).install(data, _owner(shard))
            self._problems += [unpacked.clash.message] if unpacked.clash else []
            paths = sorted(Path(top, name) for top, folders, files in os.walk(staging) for name in folders + files)
            items = {path.relative_to(staging).as_posix(): path for path in paths}
            if blocked := next((name for name, path in items.items() if not self._has_room(name, is_real_folder(path))), None):
                self._problems.append(f"no file of {_owner(shard)} is delivered, because {self._root / blocked} is in the way")
                return
            if self._record:
                if not given:
                    self._record.note(f"repeatable {shard}")
                self._record.note(f"begun {shard}")
            results, has_deletions = [], any(file.is_deleted for file in given.values())
            for name, staged in items.items():
                if not is_real_folder(staged):
                    results.append(self._root / name)
                    self._deliver(name, staged, modes.get(name, 0o644), given.get(name), shard, has_deletions)
                elif not (folder := self._root / name).exists():
                    folder.mkdir()
                    with contextlib.suppress(OSError):
                        folder.chmod(folder.stat().st_mode & 0o7000 | modes.get(name, 0o755) | 0o700)
        if self._record and len(self._problems) == known and has_deletions and results:
            for name in (*items, ""):
                sync(self._root / name)
            self._delete({name: file.fingerprint for name, file in given.items() if file.is_deleted}, results, shard)
        if self._record and len(self._problems) == known and shard != MERGE:  # A retry can give the merge another result.
            self._record.note(f"applied {shard}")

    def _has_room(self, name: str, is_folder: bool) -> bool:
        if not (status := _status(self._root / name)):
            return True
        return self._is_folder(name) if is_folder else stat.S_ISREG(status.st_mode) or stat.S_ISLNK(status.st_mode)

    def _is_folder(self, name: str) -> bool:
        """A link counts only if it is the user's own, through which the inputs may have been found."""
        if is_real_folder(path := self._root / name):
            return True
        is_old = self._record is not None and path.is_dir() and path.lstat().st_ctime_ns < self._record.time
        return is_old and self._delivered.get(name).job != self._job

    def _deliver(self, name: str, staged: Path, mode: int, given: _Given | None, shard: int, has_deletions: bool) -> None:
        if not (new := fingerprint(staged)):
            raise CoterieError("failed", f"cannot read {name} of {_owner(shard)}")
        set_access(staged, mode)
        earlier, swap = self._delivered.get(name), Swap(path := self._root / name, new)
        if earlier.job == self._job and earlier.shard != shard and earlier.fingerprint != new:
            saved = self._save_beside(name, staged, new, shard)
            self._problems.append(f"{_owner(earlier.shard)} and {_owner(shard)} both wrote {path}, so the second is saved as {saved}")
            return
        computed = earlier.fingerprint if earlier.kind == "result" else ""
        self._recover(swap, name, {new, computed, given.fingerprint if given else ""})
        old, content = _status(path), fingerprint(path)
        if old and content == new:
            set_access(path, _mode(mode, given, old))
        else:
            is_given = given is not None and _has(path, content, given.fingerprint)
            if old and not is_given and (change := self._inputs.change_of(path)):
                saved = self._save_beside(name, staged, new, shard)
                self._problems.append(f"{path} {change}, so it stays, and the file of {_owner(shard)} is saved as {saved}")
                return
            if path.is_file():
                set_access(staged, _mode(mode, given, path.stat()), like=path.stat())
                sync(staged)
            is_disposable = (is_given or content == computed) and _is_unchanged(path, old)
            if swap.put(staged):
                self._release(swap, name, old if is_disposable else None)
        if (earlier.job, earlier.fingerprint) != (self._job, new):
            self._delivered.add(name, Delivered(self._job, shard, "unique" if given or has_deletions else "result", new))

    def _save_beside(self, name: str, staged: Path, new: str, shard: int) -> Path:
        names = (f"{name}.~{_owner(shard).replace(' ', '-')}{f'-{number}' * (number > 1)}~" for number in itertools.count(1))
        saved = next(each for each in names if not os.path.lexists(self._root / each) or fingerprint(self._root / each) == new)
        if (path := self._root / name).is_file():
            set_access(staged, staged.lstat().st_mode & path.stat().st_mode & 0o777, like=path.stat())
        if not os.path.lexists((swap := Swap(self._root / saved, new)).path) and swap.put(staged):
            self._release(swap, saved, None)
        self._delivered.add(saved, Delivered(self._job, shard, "unique", new))
        return swap.path

    def _recover(self, swap: Swap, name: str, known: Container[str | None]) -> None:
        """Ends a swap that an interrupted delivery has begun."""
        if status := _status(swap.held):
            self._release(swap, name, status if fingerprint(swap.held) in known else None)

    def _release(self, swap: Swap, name: str, examined: os.stat_result | None) -> None:
        """Discards the held file if it still has the examined status, and otherwise keeps it."""
        if examined and swap.holds(examined):
            swap.held.unlink()
            return
        self._replaced.mkdir(mode=0o700, parents=True, exist_ok=True)  # The file may have been private only through its folders.
        (self._replaced.parent / ".gitignore").write_text("*\n")
        places = (self._replaced / (name + "~" * count) for count in itertools.count())
        (place := next(itertools.filterfalse(os.path.lexists, places))).parent.mkdir(parents=True, exist_ok=True)
        move(swap.held, place)
        self.notice = self.notice or f"{swap.path} had content that its shard was not given, so such files are kept in {self._replaced}"

    def _delete(self, deleted: dict[str, str], results: list[Path], shard: int) -> None:
        # Another shard may have written a file of that name.
        names = [name for name in sorted(deleted, reverse=True) if self._delivered.get(name).job != self._job]
        names = [name for name in names if all(self._is_folder(str(folder)) for folder in PurePosixPath(name).parents[:-1])]
        taken = []
        for name in (name for name in names if deleted[name] != FOLDER):
            if os.path.lexists((swap := Swap(self._root / name, deleted[name])).held) and not swap.put_back():
                self._recover(swap, name, {deleted[name]})
            if not (old := _status(swap.path)):
                continue
            if _has(swap.path, fingerprint(swap.path), deleted[name]) and _is_unchanged(swap.path, old):
                taken.append((swap, name, old))
            else:
                self._problems.append(f"{swap.path} is not what {_owner(shard)} was given, so it is not deleted")
        for swap, _, _ in taken:
            swap.path.rename(swap.held)
        # Through a link, or on a disk that ignores case, a result can be the input itself.
        likenesses = {likeness(swap.path) for swap, _, _ in taken}
        if lost := next((path for path in results if _is_gone(path, likenesses)), None):
            self._problems.append(f"the inputs of {_owner(shard)} are not deleted, because {lost} would go with them")
        for swap, name, old in taken:
            if not lost or not swap.put_back():
                self._release(swap, name, None if lost else old)
        for name in (name for name in names if deleted[name] == FOLDER):
            with contextlib.suppress(OSError):  # A folder stays if it has files that the shard has not seen.
                (self._root / name).rmdir()
