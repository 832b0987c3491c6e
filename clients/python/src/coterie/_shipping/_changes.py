"""Notices changes to the client's files: those that workers have a copy of, and those whose paths a cached call has."""

from __future__ import annotations

import contextlib
import hashlib
import logging
import os
import stat
import sys
import time
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path

from .._errors import log
from .._files._archive import Content, Stamp, StrPath, Tree, project_tree, stamp
from .._replies._outcomes import show_notes

#: A project with more entries is not checked before every call.
_QUICK_ENTRIES = 1000
_FOLDER_ENTRIES = 10_000
#: Less data is uploaded with each job, which is quicker than having the cluster keep it.
_KEPT_BYTES = 1 << 20
#: A larger file is compared by its size and time.
_HASHED_BYTES = 16 << 20
#: The coarsest steps in which file systems count time.
_CLOCK_STEP_NS = 2 * 10**9


def _is_noise(path: Path) -> bool:
    """Whether the program or its editor keeps changing the file."""
    if path.suffix in (".log", ".ipynb", ".swp"):
        return True
    with contextlib.suppress(OSError):
        return any(os.path.samestat(path.stat(), os.fstat(stream)) for stream in (1, 2))
    return False


def _is_news(record: logging.LogRecord) -> bool:
    return not str(record.msg).startswith("coterie: left out")


class Project:
    """The files that `workdir` and `files` ship, and their stamps when they were last listed."""

    def __init__(self, workdir: Path | None, files: Iterable[StrPath], out: StrPath | None) -> None:
        self._workdir, self._base = workdir, Path.cwd()
        self._files = files if isinstance(files, str | os.PathLike) else list(files)
        self._out = None if out is None or Path(out).resolve() == workdir else Path(out).resolve()
        self.tree: Tree = project_tree(workdir, self._files)
        self.stamps, self._next_check = self._scan(), 0.0

    def _scan(self) -> dict[Path, Stamp | None]:
        """Stamps all files and folders. A folder's stamp reveals files that were added or removed."""
        roots = [self._base / path for path in self._files if not Path(path).name]
        return {path: stamp(path) for path in (self._workdir, *roots, *self.tree.values()) if isinstance(path, Path)}

    def large_data(self, shipped: Tree) -> tuple[Tree, str | None]:
        """The project's files among those of a job, except code and logs, if they are worth keeping. With them comes a `Layer.stamp`."""
        paths = {name: path for name, path in self.tree.items() if isinstance(path, Path) and shipped.get(name) == path}
        files = {name: path.stat() for name, path in paths.items() if path.is_file() and path.suffix != ".py" and not _is_noise(path)}
        if sum(status.st_size for status in files.values()) < _KEPT_BYTES:
            return {}, None
        stamps = [(name, each.st_dev, each.st_ino, each.st_size, each.st_mtime_ns, each.st_ctime_ns) for name, each in files.items()]
        # Some file systems count in steps of two seconds, so a file that has just changed may do so again unnoticed.
        is_recent = time.time() - max(status.st_ctime for status in files.values()) < 2
        return {name: paths[name] for name in files}, None if is_recent else ascii(stamps)

    def refresh(self, code: Iterable[Path]) -> bool:
        """Returns whether workers need the new `tree`. An edit of `code` counts only once it is reloaded."""
        if not self.stamps or (began := time.monotonic()) < self._next_check:
            return False
        old, new = self.stamps, self._scan()
        if len(new) > _QUICK_ENTRIES:
            self._next_check = began + 10 * (time.monotonic() - began)
        if new == old or any(isinstance(source, Content) for source in self.tree.values()):  # A pipe can be read only once.
            return False
        log.addFilter(_is_news)
        try:
            self.tree = project_tree(self._workdir, self._files, self._base)
        except FileNotFoundError:
            return False  # The user has deleted a file after shipping it, so workers keep their copy.
        finally:
            log.removeFilter(_is_news)
        self.stamps = new = self._scan()
        modules = {path.resolve() for path in code}
        for path in old.keys() | new.keys():
            is_result = path not in old and self._out and path.is_relative_to(self._out)
            if old.get(path) != new.get(path) and not (is_result or path in modules or path.is_dir() or _is_noise(path)):
                log.info("coterie: %s has changed, so later calls get new workers", path)
                return True
        return False


class MissedEdits:
    """Finds shipped files that were edited before a call that got the running workers, and so the earlier version."""

    def __init__(self, shipped: Callable[[], dict[Path, Stamp | None]], is_result: Callable[[Path], bool]) -> None:
        self._shipped, self._is_result = shipped, is_result
        #: When the last call was submitted while others ran, in nanoseconds since 1970. None if files have been checked since.
        self._submitted: int | None = None
        self._idle_at = 0
        self._next_check, self._is_quick, self._has_warned = 0.0, True, False

    def note_call(self) -> None:
        self._submitted = time.time_ns()

    def is_outdated(self, path: Path, submitted: int) -> bool:
        """Whether workers lack an edit of this file that has preceded a call."""
        with contextlib.suppress(OSError):
            # The time rules out most files, and listing those that are shipped is slow.
            if self._idle_at - _CLOCK_STEP_NS <= (path := path.resolve()).stat().st_ctime_ns <= submitted:
                return self._shipped().get(path, now := stamp(path)) != now and self._is_missed(path, submitted)
        return False

    def note_idle(self) -> None:
        """The next calls get the files as they are now."""
        self._idle_at = time.time_ns()

    def notes(self, is_last: bool) -> list[str]:
        """Returns at most one warning. Checks take at most a tenth of the time, but a small project is always checked at the end."""
        began, submitted = time.monotonic(), self._submitted
        if submitted is None or self._has_warned or began < self._next_check and not (is_last and self._is_quick):
            return []
        stamps = self._shipped()
        edited = next((path for path, old in stamps.items() if stamp(path) != old and self._is_missed(path, submitted)), None)
        self._submitted, self._is_quick, self._has_warned = None, len(stamps) <= _QUICK_ENTRIES, edited is not None
        self._next_check = began + 10 * (time.monotonic() - began)
        if edited is None:
            return []
        problem = f"{edited} was edited while calls were running, so calls submitted since may read its earlier version"
        return [f"{problem}: write such files before the first call, or pass their content as an argument"]

    def _is_missed(self, path: Path, submitted: int) -> bool:
        with contextlib.suppress(OSError):
            return path.is_file() and path.stat().st_ctime_ns <= submitted and not _is_noise(path) and not self._is_result(path)
        return False


class Inputs:
    """The state of files and folders as a part of the result cache's key. Each is read once."""

    def __init__(self) -> None:
        self._script = os.path.realpath(getattr(sys.modules["__main__"], "__file__", None) or "/")
        self._digests: dict[str, bytes] = {}
        self._warned: set[str] = set()

    def digest(self, paths: set[str]) -> bytes:
        """One digest of the contents at these paths. Empty if none of them exists."""
        for path in paths.difference(self._digests):
            self._digests[path] = b""
            with contextlib.suppress(OSError, ValueError):
                self._digests[path] = self._read(path)
        found = [(path, self._digests[path]) for path in sorted(paths) if self._digests[path]]
        return hashlib.sha256(ascii(found).encode()).digest() if found else b""

    def _read(self, path: str) -> bytes:
        status, real = os.stat(path), os.path.realpath(path)
        if real in ("/", "/tmp", "/var/tmp", self._script) or f"{real}/".startswith(("/dev/", "/proc/", "/sys/")):
            return b""
        if stat.S_ISREG(status.st_mode) and status.st_size <= _HASHED_BYTES:
            return hashlib.sha256(Path(path).read_bytes()).digest()
        state = list(self._folder(real)) if stat.S_ISDIR(status.st_mode) else stamp(path)
        return hashlib.sha256(ascii(state).encode()).digest()

    def _folder(self, folder: str) -> Iterator[tuple[str, Stamp | None]]:
        count = 0
        for directory, children, names in os.walk(folder):
            if "pyvenv.cfg" in names:
                children.clear()
                continue
            children[:] = sorted(child for child in children if not child.startswith((".", "__pycache__")))
            if (count := count + 1 + len(names)) > _FOLDER_ENTRIES:
                problem = f"{folder} has more than {_FOLDER_ENTRIES:,} files, so the cache does not notice all changes in it"
                show_notes([f"{problem}: pass each call the paths of its own files"], self._warned)
                return
            for path in (Path(directory, name) for name in sorted(names) if not name.startswith(".")):
                if str(path) != self._script and not _is_noise(path):
                    yield str(path), stamp(path)
