"""In a worker: notes what calls look for, read and remove in the client's project, of which the worker may have only a part.

An audit hook sees opening, listing, removing and renaming. `os.stat` raises no event, so it is wrapped, for `exists` and its relatives.
The client compares the notes with its own files: see `_unshipped`.
"""

from __future__ import annotations

import contextlib
import functools
import glob
import itertools
import os
import pathlib
import sys
import threading
import time
import traceback
from collections.abc import Callable, Iterator
from typing import Any

from .._attributes import dispensable
from .._protocol import DIRECTORY, LIBRARY, POD_PROGRAMS, SITE, VALUES, Look, Start, Use
from .._state._marks import is_installed

#: The most paths that are noted for one batch, and the most matches of all its patterns.
_MOST_PATHS = 1000
_MOST_MATCHES = 10_000
#: Listings by these modules are ignored: they search for modules, or match a pattern that has an audit event of its own.
_SEARCHERS = {"_frozen_importlib_external", "importlib", "importlib_metadata", "pkgutil", "pkg_resources", "glob", "pathlib"}
#: The `dir_fd` of an event whose path is an ordinary one.
_NO_DESCRIPTOR = (-1, None)


def _is_users_lookup() -> bool:
    """Whether the code that has called the standard library is not that of an installed package."""
    for frame, _ in traceback.walk_stack(sys._getframe()):
        if frame.f_globals is not globals() and frame.f_globals.get("__name__", "").partition(".")[0] not in sys.stdlib_module_names:
            return not is_installed(frame.f_code.co_filename)
    return False


class _Stat:
    """Replaces `os.stat`. It is an object because a function, unlike the original, would become a method when stored in a class."""

    def __init__(self, on_missing: Callable[[Any], None]) -> None:
        self._stat, self._on_missing = os.stat, on_missing
        functools.update_wrapper(self, os.stat)

    def __call__(self, path: Any, **options: Any) -> os.stat_result:
        try:
            return self._stat(path, **options)
        except FileNotFoundError:
            if options.get("dir_fd") is None:
                self._on_missing(path)
            raise

    def __reduce__(self) -> tuple[object, ...]:
        return getattr, (os, "stat")


class Looks:
    def __init__(self, start: Start) -> None:
        self._start, self._root = start, os.getcwd()
        self._folders = [folder for folder in start.folders if folder != os.sep]
        self._temporary = ("/tmp/", "/var/tmp/") if os.path.isdir(POD_PROGRAMS) else ()
        self._missing: set[str] = set()
        self._removed: set[str] = set()
        self._matches: dict[tuple[str, str], list[str]] = {}
        self._room = _MOST_MATCHES
        self._thread = threading.local()
        #: The place of the running call in its batch, or -1 for the initializer. None for other code, such as a script's import.
        self.call: int | None = None
        #: The calls that have listed, read or removed each path, by that verb, the path and the listing's pattern.
        self._uses: dict[tuple[str, str, str], set[int]] = {}

    def install(self) -> None:
        handlers: dict[str, Callable[..., None]] = {
            "open": self._on_open,
            "os.listdir": self._on_list,
            "os.scandir": self._on_list,
            "glob.glob/2": self._on_glob,
            "pathlib.Path.glob": self._on_pattern,
            "pathlib.Path.rglob": lambda folder, pattern: self._on_pattern(folder, f"**/{pattern}"),
            "os.remove": self._on_remove,
            "os.rmdir": self._on_remove,
            "shutil.rmtree": self._on_remove,
            "os.rename": lambda source, _, descriptor, __: self._on_remove(source, descriptor),
        }

        def hook(event: str, args: tuple[object, ...]) -> None:
            if event in handlers:
                self._handle(handlers[event], *args)

        stat = _Stat(functools.partial(self._handle, self._on_missing))
        for supported in (os.supports_dir_fd, os.supports_fd, os.supports_follow_symlinks):
            supported.add(stat)
        vars(os)["stat"] = stat
        if accessor := getattr(pathlib, "_NormalAccessor", None):  # In Python 3.10, it has its own reference.
            accessor.stat = stat
        sys.addaudithook(hook)

    def take(self) -> tuple[list[Look], list[str], list[Use]]:
        """What calls have looked for and removed since the last `take`. A file that a call has created afterwards is not missing."""
        missing, self._missing = self._missing - dispensable, set()
        dispensable.clear()
        removed, self._removed = self._removed, set()
        matches, self._matches = self._matches, {}
        self._room = _MOST_MATCHES
        looks = [Look(theirs) for path in sorted(missing - removed) if not self._exists(path) for theirs in self._sought(path)]
        looks += [Look(theirs, pattern, found) for (path, pattern), found in matches.copy().items() for theirs in self._sought(path)]
        gone = [path for path in sorted(removed) if not self._exists(path)]
        uses, self._uses = self._uses, {}
        used: list[Use] = [
            (verb, Look(theirs, pattern, matches.get((path, pattern), ())), sorted(calls), time.time())
            for (verb, path, pattern), calls in uses.copy().items()
            if verb == "read" or path in gone or (path, pattern) in matches
            for theirs in (self._sought(path) if verb == "list" else self._in_client(path, *self._start.out[: verb == "remove"]))
        ]
        return looks, [theirs for path in gone for theirs in self._in_client(path, *self._start.out[:1])], used

    @property
    def has_listings(self) -> bool:
        return bool(self._matches)

    def listings(self) -> Iterator[Look]:
        """What the running call has listed."""
        for (verb, path, pattern), calls in self._uses.copy().items():
            if verb == "list" and self.call in calls and (found := self._matches.get((path, pattern))) is not None:
                yield from (Look(theirs, pattern, found) for theirs in self._sought(path))

    def _use(self, verb: str, path: str, pattern: str = "") -> None:
        key = verb, path, pattern
        if self.call is not None and (key in self._uses or len(self._uses) < _MOST_PATHS and (verb == "list" or self._in_client(path))):
            self._uses.setdefault(key, set()).add(self.call)

    def _handle(self, handler: Callable[..., None], *args: object) -> None:
        """Runs a handler, ignoring the events that it causes, and its errors: the audited function deals with odd arguments itself."""
        if not getattr(self._thread, "is_busy", False):
            self._thread.is_busy = True
            try:
                with contextlib.suppress(Exception):
                    handler(*args)
            finally:
                self._thread.is_busy = False

    def _exists(self, path: str) -> bool:
        return os.path.lexists(os.path.join(self._root, path))

    def _normalized(self, path: str) -> str:
        """The absolute path. One that leads out of the working directory by `..` stays relative to that, as it is in the client."""
        if not os.path.isabs(path) and f"{(current := os.getcwd())}/".startswith(f"{self._root}/"):
            place = os.path.normpath(os.path.join(os.path.relpath(current, self._root), path))
            if f"{place}/".startswith("../"):
                return place
        return os.path.abspath(path)

    def _in_client(self, path: str, *outputs: str) -> list[str]:
        """The client's paths that a `_normalized` one may stand for. Hidden files, for which many libraries probe, have none."""

        def is_in(folder: str) -> bool:
            return path == folder or path.startswith(folder + os.sep)

        if is_in(f"{self._root}/{DIRECTORY}"):
            is_ours = any(is_in(f"{self._root}/{folder}") for folder in (SITE, VALUES))
            start, bases = f"{self._root}/{LIBRARY}", [] if is_ours else self._start.libraries
        elif is_in(self._root) or not os.path.isabs(path):
            start, bases = self._root, [*filter(None, [self._start.project]), *outputs]
        elif folder := next(filter(is_in, self._folders), None):
            start, bases = folder, [folder]
        else:
            return []
        place = os.path.relpath(path, start) if os.path.isabs(path) else path
        is_hidden = any(part.startswith((".", "__pycache__")) and part not in (".", "..") for part in place.split(os.sep))
        return [] if is_hidden else [os.path.normpath(os.path.join(base, place)) for base in bases]

    def _sought(self, path: str) -> list[str]:
        """Like `_in_client`, but with hidden files at the top of the project, and with what is below the pod's own temporary folders."""
        if paths := self._in_client(path):
            return paths
        folder, name = os.path.split(path)
        if name.startswith(".") and folder in (self._root, f"{self._root}/{LIBRARY}", *self._folders):
            return [os.path.join(theirs, name) for theirs in self._in_client(folder) if name != ".git"]
        return [path] if path.startswith(self._temporary) and "/." not in path and not f"{path}/".startswith(f"{self._root}/") else []

    def _counts(self, path: str) -> bool:
        """Libraries probe for hidden and temporary files of their own, but they read `.env` for the user."""
        return bool(self._in_client(path) or self._sought(path) and (os.path.basename(path).startswith(".env") or _is_users_lookup()))

    def _on_missing(self, path: Any) -> None:
        if len(self._missing) < _MOST_PATHS and self._counts(path := self._normalized(os.fsdecode(path))):
            self._missing.add(path)

    def _on_remove(self, path: Any, descriptor: int | None = None) -> None:
        if descriptor in _NO_DESCRIPTOR:
            path = self._normalized(os.fsdecode(path))
            if len(self._removed) < _MOST_PATHS and self._in_client(path):
                self._removed.add(path)
            self._use("remove", path)

    def _on_open(self, path: Any, mode: str | None, flags: int) -> None:
        # `os.open` has no mode, and its event does not tell whether the path is relative to a descriptor.
        if not mode or flags & os.O_CREAT:
            return
        if not os.path.lexists(path):
            self._on_missing(path)
        elif not (name := os.fsdecode(path)).endswith((".py", ".pyc")):
            self._use("read", self._normalized(name))

    def _on_list(self, path: Any) -> None:
        frame = sys._getframe(1)
        while frame.f_back and frame.f_globals is globals():
            frame = frame.f_back
        if frame.f_globals.get("__name__", "").partition(".")[0] not in _SEARCHERS or frame.f_code.co_name == "iterdir":
            self._on_pattern("." if path is None else path, "*")

    def _on_glob(self, pattern: Any, is_recursive: bool, folder: Any, descriptor: int | None) -> None:
        if descriptor is None:
            self._on_pattern(folder or ".", os.fsdecode(pattern) if is_recursive else os.fsdecode(pattern).replace("**", "*"))

    def _on_pattern(self, folder: Any, pattern: Any) -> None:
        parts = pathlib.PurePath(pattern).parts
        fixed = list(itertools.takewhile(lambda part: not glob.has_magic(part), parts))
        given, rest = os.path.join(os.fsdecode(folder), *fixed), "/".join(parts[len(fixed) :])
        if not rest:
            return None if os.path.lexists(given) else self._on_missing(given)
        if os.path.basename(path := self._normalized(given)).startswith(".") and not self._in_client(path) or not self._counts(path):
            return
        if (path, rest) not in self._matches and len(self._matches) < _MOST_PATHS and self._room > 0:
            found = list(itertools.islice(glob.iglob(rest, root_dir=given, recursive=True), self._room))
            self._room -= len(found)
            if self._room > 0:
                self._matches[path, rest] = found
        # A module may list files for the client's sake, as with `INPUTS = glob("*.csv")`, and no call need read the result.
        if not any(frame.f_code.co_name == "_find_and_load" for frame, _ in traceback.walk_stack(sys._getframe())):
            self._use("list", path, rest)
