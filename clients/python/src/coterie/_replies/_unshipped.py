"""In the client: finds the files that calls have missed or removed, from the notes of `_looks`.

A call fails if that has made its result or its returned files wrong. A mere test for a file only causes a warning.
"""

from __future__ import annotations

import contextlib
import glob
import itertools
import os
import pickle
import sys
import time
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path

from .._files._archive import Content, Tree, is_key
from .._files._windows import with_slashes
from .._protocol import SHIP, Kind, Look, Outcome, Raised, Reply, Use, encode

_REMOVE = "do that in the client, or pass here=True if the nodes share the folder"
#: Bounds for `names`: the entries that it looks at in any case, its time for more, the entries of one folder, and the names that it gives.
_LEAST_ENTRIES = 100
_SECONDS = 0.05
_FOLDER_ENTRIES = 200
_MOST_NAMES = 1000


def _lacking(look: Look) -> Iterator[str]:
    if not look.pattern:
        # A hidden folder is a tool's, such as an environment named `.env`.
        return filter(os.path.isfile if os.path.basename(look.path).startswith(".") else os.path.exists, [look.path])
    found = set(look.found)
    matches = map(with_slashes, glob.iglob(look.pattern, root_dir=look.path, recursive=True))
    return (os.path.join(look.path, name) for name in matches if name not in found)


def _is_data(path: str) -> bool:
    """False for loaded code, environments, keys and this process's own output, which many listed folders have and no call misses."""
    parts = with_slashes(path).split("/")
    if {"__pycache__", "site-packages"}.intersection(parts) or os.path.exists(os.path.join(path, "pyvenv.cfg")):
        return False
    with contextlib.suppress(OSError):
        if os.path.isfile(path) and is_key(Path(path)):  # It is left out on purpose, with a warning of its own.
            return False
    own_files: list[int | str] = [1, 2]
    if path.endswith(".py"):
        files = (getattr(module, "__dict__", {}).get("__file__") for module in sys.modules.copy().values())
        own_files += [file for file in files if isinstance(file, str) and os.path.basename(file) == parts[-1]]
    for own in own_files:
        with contextlib.suppress(OSError):
            if os.path.samestat(os.stat(path), os.stat(own)):
                return False
    return True


def names(project: str | None, shipped: Tree) -> Content:
    """The file `UNSHIPPED`. It has the upper part of a large project, and `incomplete_listing` covers the rest."""
    # A home is no project, and macOS asks the user before a program lists some of its folders.
    is_project = project and project not in (os.path.expanduser("~"), os.path.dirname(project))
    entries = _entries(project) if project and is_project else ()
    # Which modules count as data depends on what is imported, and that is slow to find out.
    found = (name for name, path in entries if name not in shipped and not name.endswith(".py") and _is_data(path))
    return Content(b"\0".join(map(os.fsencode, sorted(itertools.islice(found, _MOST_NAMES)))))


def _entries(project: str) -> Iterator[tuple[str, str]]:
    """The name in the project and the path of what is not hidden, level by level."""
    folders, counter, deadline = [("", project)], itertools.count(), time.monotonic() + _SECONDS
    for prefix, folder in folders:
        with contextlib.suppress(OSError), os.scandir(folder) as entries:
            for entry in itertools.islice(entries, _FOLDER_ENTRIES):
                if next(counter) >= _LEAST_ENTRIES and time.monotonic() > deadline:
                    return
                if not entry.name.startswith("."):
                    yield prefix + entry.name, entry.path
                    if entry.is_dir() and _is_data(entry.path):
                        folders.append((f"{prefix}{entry.name}/", entry.path))


def missed(looks: Iterable[Look]) -> str | None:
    """A warning about the first file that the client has and a call has missed."""
    for path in filter(_is_data, (path for look in looks for path in _lacking(look))):
        return f"a call has looked for {path}, which its worker does not have: {SHIP}"
    return None


def kept(removed: Iterable[str]) -> str | None:
    """A warning about the first file that a call has removed and the client still has."""
    for path in filter(os.path.lexists, removed):
        return f"a call has removed or renamed {path} only in its worker, so it is still here: {_REMOVE}"
    return None


def incomplete_listing(use: Use, submitted: float = 0) -> str | None:
    """An error if calls have listed files, and the client had one more at that time, or when a job that reuses them was `submitted`."""
    verb, look, _, listed = use
    for path in filter(_is_data, _lacking(look)) if verb == "list" and look.must_be_whole else ():
        with contextlib.suppress(OSError):
            # An edit changes the time of the file, but not that of its folder, which a new file does.
            if min(os.lstat(path).st_ctime, os.stat(os.path.dirname(path)).st_ctime) <= max(listed, submitted):
                return look.describe_miss("the call", path)
    return None


class FileChecks:
    """Fails the calls of an executor that have not seen, or not left, the client's files as they would in a process pool."""

    def __init__(self, out: Iterable[str], is_outdated: Callable[[Path, int], bool]) -> None:
        """`is_outdated` tells whether workers lack an edit of a file from before a time."""
        self._out, self._is_outdated = list(out), is_outdated
        #: The problem of each worker whose initializer has had one.
        self._workers: dict[str, str] = {}

    def _problems(self, use: Use, submitted: Callable[[int], int]) -> Iterator[tuple[int, str]]:
        verb, (path, *_), calls, _ = use
        if verb == "read":
            problem = f"the call has read {path} as it was before your edit, because other calls were running"
            remedy = "write such files before the first call, or pass their content as an argument"
            if self._is_outdated(Path(path), submitted(calls[-1])):
                yield from (
                    (call, f"{problem}: {remedy}") for call in calls if call >= 0 and self._is_outdated(Path(path), submitted(call))
                )
        elif verb == "remove" and any(map(Path(path).is_relative_to, self._out)) and os.path.lexists(path):
            yield from (
                (call, f"the call has removed or renamed {path} only in its worker, so it is still here: {_REMOVE}") for call in calls
            )
        elif listing := incomplete_listing(use):
            yield from ((call, listing) for call in calls)

    def apply(self, reply: Reply, outcomes: list[Outcome], submitted: Callable[[int], int]) -> tuple[Reply, list[Outcome]]:
        """Returns the reply without what needs no warning any more, and the outcomes. `submitted` gives the time of each call."""
        if not reply.news.uses and not self._workers:
            return reply, outcomes
        problems, reported = dict[int, str](), set[tuple[str, str]]()
        for use in reply.news.uses:
            for call, problem in self._problems(use, submitted):
                # A call's own exception stays, and the warning then explains it.
                if call < 0 or call < len(outcomes) and outcomes[call].kind == Kind.VALUE:
                    problems.setdefault(call, problem)
                    reported.add(use[1][:2])
        if -1 in problems:
            self._workers[reply.worker] = problems[-1].replace("the call", "the initializer", 1)
        for call, outcome in enumerate(outcomes := outcomes.copy()):
            if outcome.kind == Kind.VALUE and (text := problems.get(call) or self._workers.get(reply.worker)):
                raised = Raised(text, f"in the worker {reply.worker}", pickle.dumps(RuntimeError(text)), None)
                outcomes[call] = Outcome(Kind.RAISED, outcome.seconds, encode(raised))
        looks = [look for look in reply.news.looks if look[:2] not in reported]
        removed = [path for path in reply.news.removed if (path, "") not in reported]
        return reply._replace(news=reply.news._replace(looks=looks, removed=removed, uses=())), outcomes
