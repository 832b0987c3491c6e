"""Measured figures and their goals."""

import statistics
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, ClassVar


@dataclass(frozen=True)
class Row:
    """One figure and its goal. A missed goal is only reported."""

    title: str
    value: float
    least: float | None = None
    most: float | None = None
    #: The goal for `ratio`.
    most_ratio: float | None = None
    #: The measurements of which the value is the median.
    samples: Sequence[float] = ()
    #: The same figure of the previous release.
    previous: float | None = None
    is_required: ClassVar[bool] = False

    @property
    def ratio(self) -> float | None:
        return self.value / self.previous if self.previous else None

    @property
    def goals(self) -> dict[str, bool]:
        """Each goal in words, and whether it is met."""
        goals = {}
        if self.least is not None:
            goals[f"at least {self.least:g}"] = self.value >= self.least
        if self.most is not None:
            goals[f"at most {self.most:g}"] = self.value <= self.most
        if self.most_ratio is not None and self.ratio is not None:
            goals[f"ratio at most {self.most_ratio:g}"] = self.ratio <= self.most_ratio
        return goals

    @property
    def is_met(self) -> bool:
        return all(self.goals.values())


class Limit(Row):
    """A figure that fails the run if it misses its goal, so it must not depend on the machine's speed."""

    is_required = True


@dataclass(frozen=True)
class Line:
    """How a row follows from named figures: it is ours, divided by the other if there is one."""

    title: str
    ours: str
    other: str | None = None
    least: float | None = None
    most: float | None = None


def rows_of(document: Any, title: str = "") -> Iterator[Row]:
    """The numbers in nested dictionaries, titled by their keys. A list holds the rounds of one measurement."""
    if isinstance(document, dict):
        for key, value in document.items():
            yield from rows_of(value, f"{title}, {key}" if title else key)
    elif not isinstance(document, list):
        yield Row(title, document)
    elif document and isinstance(document[0], dict):
        yield from rows_of({key: [one[key] for one in document] for key in document[0]}, title)
    elif document:
        yield Row(title, statistics.median(document), samples=document)


def rows_with_lines(rounds: Mapping[str, list[float]], lines: Iterable[Line]) -> Iterator[Row]:
    """The median of each figure, and then those lines whose figures were measured."""
    medians = {row.title: row for row in rows_of(rounds)}
    yield from medians.values()
    for line in lines:
        if line.ours in medians and (line.other is None or line.other in medians):
            yield Row(line.title, medians[line.ours].value / (medians[line.other].value if line.other else 1), line.least, line.most)
