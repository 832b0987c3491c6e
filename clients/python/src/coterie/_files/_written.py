"""Brings the files that calls write into their working directory to the client."""

from __future__ import annotations

import contextlib
import hashlib
import itertools
import os
import secrets
import shutil
import stat
import threading
import time
from collections.abc import Iterator, Sequence
from pathlib import Path, PurePosixPath

from .._protocol import DIRECTORY, POD_PROGRAMS, File
from ._archive import Stamp, StrPath, Tree, stamp
from ._places import Places
from ._replacing import Replacer, create, staging
from ._uploads import Uploads

_MIRRORED_FOLDERS = 1000
#: The clock of file times advances at least this often.
_TICK_SECONDS = 0.01
_NAMED_FILES = 3
#: Folders with these names, or with this file, are not returned.
_SKIPPED = (DIRECTORY, "__pycache__")
_CACHE_TAG = "CACHEDIR.TAG"
#: In the folder that receives files.
_REPLACED = ".coterie-replaced"


class Watch:
    """Finds the files that calls write in a worker's directory, and at the path of the client's `out` if a call has to make that."""

    def __init__(self, out: Sequence[str] = ()) -> None:
        self._roots = [os.getcwd(), *(folder for folder in out if not os.path.exists(folder))]
        self._stamps = dict(self._scan())

    def _scan(self) -> Iterator[tuple[str, tuple[int, ...]]]:
        for directory, children, names in itertools.chain.from_iterable(map(os.walk, self._roots)):
            children[:] = [] if _CACHE_TAG in names else [child for child in children if child not in _SKIPPED]
            for name in () if _CACHE_TAG in names else names:
                with contextlib.suppress(OSError):
                    if stat.S_ISREG((status := os.stat(path := os.path.join(directory, name))).st_mode):
                        yield path, (status.st_size, status.st_mode, status.st_ino, status.st_mtime_ns, status.st_ctime_ns)

    def name_of(self, path: str) -> str | None:
        """The name under which a file is returned, if it is."""
        for root in self._roots:
            if path.startswith(os.path.join(root, "")):
                name = Path(path).relative_to(root)
                is_skipped = any(each.name in _SKIPPED or os.path.exists(Path(root, each, _CACHE_TAG)) for each in name.parents)
                return None if is_skipped else str(name)
        return None

    def take(self, room: int) -> list[File] | None:
        """What has been written since the last time. None if that is too much."""
        old, self._stamps = self._stamps, dict(self._scan())
        written = {path: stamp for path, stamp in self._stamps.items() if old.get(path) != stamp}
        if not written:
            return []
        if sum(len(path) + stamp[0] for path, stamp in written.items()) > room:
            return None
        # Waits for the clock of file times, so that the next write to these files changes their stamps.
        time.sleep(min(_TICK_SECONDS, max(0, max(stamp[-1] for stamp in written.values()) / 1e9 + _TICK_SECONDS - time.time())))
        files = []
        for path, (size, mode, *_) in sorted(written.items()):
            with contextlib.suppress(FileNotFoundError):
                if not mode & stat.S_IRUSR:
                    os.chmod(path, mode | stat.S_IRUSR)
                root = next(root for root in self._roots if Path(path).is_relative_to(root))
                with open(path, "rb") as file:
                    files.append(File(os.path.relpath(path, root), bool(mode & stat.S_IXUSR), file.read(size)))
        return files


class Strays:
    """In a worker. Finds files in folders that have the path of the client's project, but that calls have made."""

    def __init__(self, folders: Sequence[str], out: Sequence[str]) -> None:
        self._folders, self._out = [folder for folder in folders if not os.path.exists(folder)], out

    def notes(self) -> list[str]:
        """Names each folder once. The text is the same for all workers, so that the client shows it once."""
        found = [folder for folder in self._folders if self._has_files(folder)]
        self._folders = [folder for folder in self._folders if folder not in found]
        remedy = "write to relative paths, and pass out= or return_files="
        return [f"calls wrote files into their node's own {folder}, which are not returned: {remedy}" for folder in found]

    def _has_files(self, folder: str) -> bool:
        return any(names and not any(map(Path(directory).is_relative_to, self._out)) for directory, _, names in os.walk(folder))


class TemporaryFiles:
    """In a worker. Finds what calls leave in the pod's own `/tmp` and `/var/tmp`, where the client would look for it in vain."""

    def __init__(self, handled: Sequence[str], may_be_shared: bool) -> None:
        """`Watch` and `Strays` look after the `handled` folders. With `may_be_shared`, a `/tmp` that has files counts as the host's."""
        self._handled = handled
        self._known: dict[str, set[str]] = {}
        for folder in ("/tmp", "/var/tmp") if os.path.isdir(POD_PROGRAMS) else ():
            with contextlib.suppress(OSError):
                is_repeated = any(os.path.samefile(folder, other) for other in self._known)
                if not is_repeated and (not (names := set(os.listdir(folder))) or not may_be_shared):
                    self._known[folder] = names

    def first(self) -> str:
        """The names of a few new files. Once it has found any, it looks no more."""
        found: list[str] = []
        for folder, known in self._known.items():
            with contextlib.suppress(OSError):
                for name in sorted(set(os.listdir(folder)) - known):
                    found += itertools.islice(self._files(Path(folder, name)), _NAMED_FILES + 1 - len(found))
        if found:
            self._known = {}
        return ", ".join(found[:_NAMED_FILES] + ["…"] * (len(found) > _NAMED_FILES))

    def _files(self, path: Path) -> Iterator[str]:
        if path.name.startswith(".") or path.is_symlink() or any(map(path.is_relative_to, self._handled)):
            return
        if path.is_file():
            yield str(path)
        elif path.is_dir() and not (path / _CACHE_TAG).exists():
            for child in sorted(path.iterdir()):
                yield from self._files(child)


class Output:
    """Writes the files that calls return into the client's folder `out`. Safe across threads."""

    def __init__(self, directory: StrPath, inputs: Uploads | None = None) -> None:
        self._directory = Path(directory).resolve()
        self._directory.mkdir(parents=True, exist_ok=True)
        self._lock = threading.Lock()
        #: The worker that has written each file last, and the digest.
        self._writers: dict[str, tuple[str, bytes]] = {}
        #: The files that hold the versions of other workers than the last.
        self._versions: set[str] = set()
        self._has_warned = False
        #: The state of each file when workers got a copy of it, and when it was last written here.
        self._shipped: dict[str, Stamp | None] = {}
        self._written: dict[str, Stamp | None] = {}
        self._replaced: Path | None = None
        self._places = Places(self._directory)
        self._replacer = Replacer(inputs or Uploads())

    def folders(self, shipped: Tree) -> Tree:
        """The folders within `out`, which workers get empty, because a script often makes the folders for its calls' files."""

        def is_free(folder: Path) -> bool:
            source = shipped.get(folder.relative_to(self._directory).as_posix(), folder)
            return isinstance(source, Path) and source.is_dir() and not folder.name.startswith((".", "__pycache__"))

        self._shipped = {name: stamp(source) for name, source in shipped.items() if isinstance(source, Path)}
        with self._lock:
            self._replacer.inputs.add(shipped.values())
        found = [self._directory]
        for folder in itertools.islice(found, _MIRRORED_FOLDERS):
            with contextlib.suppress(OSError):
                if len(found) <= _MIRRORED_FOLDERS and not (folder / "pyvenv.cfg").exists():
                    found += filter(is_free, sorted(Path(entry) for entry in list(os.scandir(folder)) if entry.is_dir()))
        return {folder.relative_to(self._directory).as_posix(): folder for folder in found[1 : _MIRRORED_FOLDERS + 1]}

    def write(self, files: list[File], worker: str) -> list[str]:
        """Writes a batch's files, and returns warnings about those that replace other content."""
        notes = []
        with self._lock:
            for file in files:
                if (name := PurePosixPath(file.path)).anchor or ".." in name.parts:
                    raise ValueError(f"{worker} returned the file {file.path}, which is not within {self._directory}")
                path, digest = self._places.claim(name, False, worker), hashlib.sha256(file.data).digest()
                other, other_digest = self._writers.get(file.path, (worker, digest))
                is_unseen = path.is_file() and stamp(path) != self._shipped.get(file.path) and not self._replacer.inputs.change_of(path)
                if is_unseen and stamp(path) != self._written.get(file.path):
                    notes += self._keep(file, path)
                elif is_unseen and other != worker and other_digest != digest:
                    shutil.copy(path, f"{path}.~{other}~")
                    self._versions.add(f"{path}.~{other}~")
                    if not self._has_warned:
                        self._has_warned, kept = True, f"it has the last version, and {path.name}.~WORKER~ the others"
                        notes.append(f"several workers have written {path}, so {kept}: give each call files of its own")
                with staging(path) as staged:
                    with create(staged, 0o777 if file.is_executable else 0o666, path) as content:
                        content.write(file.data)
                    saved = self._replacer.move(staged, path, worker)
                self._places.note(saved, worker)
                if saved != path:
                    continue
                if (outdated := f"{path}.~{worker}~") in self._versions:
                    self._versions.remove(outdated)
                    Path(outdated).unlink(missing_ok=True)
                self._writers[file.path] = worker, digest
                self._written[file.path] = stamp(path)
        return notes

    def check(self) -> None:
        """Raises if files have not got their names since the last check."""
        with self._lock:
            error = self._replacer.error(also=self._places.error())
            self._places.problems, self._replacer.problems = [], []
        if error:
            raise error

    def has_written(self, path: Path) -> bool:
        """Whether the file is as a call has returned it."""
        with self._lock:
            return path.is_relative_to(self._directory) and stamp(path) == self._written.get(path.relative_to(self._directory).as_posix())

    def _keep(self, file: File, path: Path) -> list[str]:
        """Saves the user's file, which the call has not seen and may have meant to extend. Warns of the first."""
        notes = []
        if path.stat().st_size <= len(file.data) and file.data.startswith(path.read_bytes()):
            return []
        if self._replaced is None:
            self._replaced = self._directory / _REPLACED / f"{time.strftime('%Y-%m-%d-%H%M%S')}-{secrets.token_hex(2)}"
            self._replaced.mkdir(parents=True)
            (self._replaced.parent / ".gitignore").write_text("*\n")
            problem = f"a call has replaced {path} without having its content, so such files are kept in {self._replaced}"
            notes.append(f"{problem}: ship a file that calls extend with files=, or choose an empty folder")
        copy = self._replaced / path.relative_to(self._directory)
        copy.parent.mkdir(parents=True, exist_ok=True)
        names = itertools.chain([str(copy)], (f"{copy}.~{number}~" for number in itertools.count(1)))
        shutil.copy2(path, next(name for name in names if not os.path.exists(name)))
        return notes
