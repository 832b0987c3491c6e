"""Checks a count against one of the cluster's limits, with the same error as a node gives."""

from __future__ import annotations

import itertools
from collections.abc import Iterable, Iterator, Sized
from dataclasses import dataclass
from typing import TypeVar

from ._errors import CoterieError

T = TypeVar("T")


@dataclass(frozen=True)
class Limit:
    maximum: int
    subject: str
    hint: str

    def is_exceeded_by(self, items: object) -> bool:
        """Whether the length of the items, if they have one, is over the limit."""
        try:
            return isinstance(items, Sized) and len(items) > self.maximum
        except OverflowError:
            return True

    def within(self, items: Iterable[T], name: str) -> Iterator[T]:
        """Passes the items on, and raises at the first one beyond the limit. So they may be endless."""
        if not self.is_exceeded_by(items):
            yield from itertools.islice(rest := iter(items), self.maximum)
            if not list(itertools.islice(rest, 1)):
                return
        raise CoterieError("tooLarge", f"{self.subject} ({name}): more than the limit of {self.maximum:,}", self.hint or None)
