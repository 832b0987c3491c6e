"""In the client: finds the files that calls have missed or removed, from the notes of `_looks`.

A call fails if that has made its result or its returned files wrong. A mere test for a file only causes a warning.
"""

from __future__ import annotations

import contextlib
import glob
import os
import pickle
import sys
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path

from .._files._archive import is_key
from .._files._windows import with_slashes
from .._protocol import Kind, Look, Outcome, Raised, Reply, Use, encode

_SHIP = "ship it with files=, or with workdir= unless git ignores it, and use a relative path within the working directory"
_REMOVE = "do that in the client, or pass here=True if the nodes share the folder"


def _lacking(look: Look) -> Iterator[str]:
    if not look.pattern:
        return filter(os.path.exists, [look.path])
    found = set(look.found)
    names = map(with_slashes, glob.iglob(look.pattern, root_dir=look.path, recursive=True))
    return (os.path.join(look.path, name) for name in names if name not in found)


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


def missed(looks: Iterable[Look]) -> str | None:
    """A warning about the first file that the client has and a call has missed."""
    for path in filter(_is_data, (path for look in looks for path in _lacking(look))):
        return f"a call has looked for {path}, which its worker does not have: {_SHIP}"
    return None


def kept(removed: Iterable[str]) -> str | None:
    """A warning about the first file that a call has removed and the client still has."""
    for path in filter(os.path.lexists, removed):
        return f"a call has removed or renamed {path} only in its worker, so it is still here: {_REMOVE}"
    return None


def incomplete_listing(use: Use) -> str | None:
    """An error if calls have listed files, and the client had one more at that time."""
    verb, look, _, time = use
    # Code picks from the entries of a folder, so the part that the user has shipped may be all that it needs.
    for path in filter(_is_data, _lacking(look)) if verb == "list" and not (look.pattern == "*" and look.found) else ():
        with contextlib.suppress(OSError):
            if os.lstat(path).st_ctime <= time:
                return f"the call has listed files, and missed {path}, which its worker does not have: {_SHIP}"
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
