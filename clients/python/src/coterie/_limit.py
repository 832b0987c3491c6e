"""Checks a count against one of the cluster's limits, with the same error as a node gives."""

from __future__ import annotations

import itertools
from collections.abc import Iterable
from dataclasses import dataclass
from typing import TypeVar

from ._errors import CoterieError

T = TypeVar("T")


@dataclass(frozen=True)
class Limit:
    maximum: int
    subject: str
    hint: str

    def collect(self, items: Iterable[T], name: str) -> list[T]:
        """The items as a list. Reads only one beyond the limit, so they may be endless."""
        taken = list(itertools.islice(items, self.maximum + 1))
        if len(taken) > self.maximum:
            raise CoterieError("tooLarge", f"{self.subject} ({name}): more than the limit of {self.maximum:,}", self.hint or None)
        return taken
