"""In a worker of a durable map: fails a call whose listing misses a file that the client had at submission.

No client attends to such a job, and a result that is stored as a success would be cached, and could not be retried.
"""

from __future__ import annotations

import fnmatch
import functools
import os
from collections.abc import Iterable, Sequence

from .._protocol import UNSHIPPED, Look


def _matches(parts: Sequence[str], pattern: Sequence[str]) -> bool:
    if not parts or not pattern:
        return not parts and not pattern
    if pattern[0] == "**":
        return len(pattern) == 1 or _matches(parts, pattern[1:]) or _matches(parts[1:], pattern)
    return fnmatch.fnmatchcase(parts[0], pattern[0]) and _matches(parts[1:], pattern[1:])


class Listings:
    def __init__(self, project: str | None) -> None:
        self._paths: list[str] = []
        if project and os.path.exists(UNSHIPPED):
            with open(UNSHIPPED, "rb") as file:
                self._paths = [os.path.join(project, os.fsdecode(name)) for name in file.read().split(b"\0") if name]
        # The calls of a map tend to repeat a listing.
        self._expected = functools.lru_cache(maxsize=64)(self._matching)

    def _matching(self, folder: str, pattern: str) -> list[str]:
        prefix = os.path.join(folder, "")
        names = (path.removeprefix(prefix) for path in self._paths if path.startswith(prefix))
        return [name for name in names if _matches(name.split("/"), pattern.split("/"))]

    def check(self, listings: Iterable[Look], subject: str) -> None:
        for look in listings if self._paths else ():
            if look.must_be_whole and (missed := set(self._expected(look.path, look.pattern)).difference(look.found)):
                raise RuntimeError(look.describe_miss(subject, os.path.join(look.path, min(missed))))
