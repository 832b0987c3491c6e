"""Decides which differences from the recordings are breaks."""

import textwrap
import tomllib
from dataclasses import dataclass
from typing import Any

from cases import FOLDER, Case, Recording, Result
from cluster import Failure

ACCEPTED = FOLDER / "accepted.toml"


@dataclass(frozen=True)
class Accepted:
    """One case's accepted difference from one release."""

    case: str
    release: str
    reason: str
    #: The result that is now expected, or the release that gave it.
    now: Result | str


def parse_accepted(document: dict[str, Any]) -> list[Accepted]:
    entries = []
    for number, table in enumerate(document.get("difference", []), 1):
        try:
            now = table["now"] if isinstance(table["now"], str) else Result(**table["now"])
            entries += [Accepted(case, table["release"], " ".join(table["reason"].split()), now) for case in table["cases"]]
        except (KeyError, TypeError) as error:
            raise Failure(f"{ACCEPTED}: difference {number} needs `cases`, `release`, `reason` and `now`: {error}") from None
    return entries


def load_accepted() -> list[Accepted]:
    return parse_accepted(tomllib.loads(ACCEPTED.read_text(encoding="utf-8")))


def with_difference(title: str, expected: Result, actual: Result) -> str:
    return f"{title}\n{textwrap.indent(expected.difference(actual), '    ')}"


@dataclass(frozen=True)
class Judge:
    cases: dict[str, Case]
    recordings: dict[str, Recording]
    accepted: list[Accepted]

    def recorded(self, name: str, release: str) -> Result | None:
        record = self.recordings.get(release, {}).get(name)
        return record.result if record else None

    def entries(self, name: str, release: str) -> list[Accepted]:
        return [entry for entry in self.accepted if entry.case == name and entry.release == release]

    def expected(self, entry: Accepted) -> Result | None:
        return self.recorded(entry.case, entry.now) if isinstance(entry.now, str) else entry.now

    def is_listed(self, name: str) -> bool:
        return any(entry.case == name for entry in self.accepted)

    def breaks(self, name: str, actual: Result) -> list[str]:
        """One text for each release that `actual` contradicts."""
        found = []
        for release in self.recordings:
            if entries := self.entries(name, release):
                expected, title = self.expected(entries[0]), f"not the result that {ACCEPTED.name} expects instead of {release}'s"
            else:
                expected, title = self.recorded(name, release), f"unlisted difference from {release}"
            if expected and expected != actual:
                found.append(with_difference(title, expected, actual))
        return found

    def recording_problems(self) -> list[str]:
        """Finds the cases that the recordings do not pin, and records without a case."""
        found = []
        for release, recording in self.recordings.items():
            remedy = f"run scripts/check corpus --record {release} with that release's programs"
            found += [f"{name} is recorded for {release}, but is no case: {remedy}" for name in recording if name not in self.cases]
            found += [f"{name} is new or edited: {remedy}" for name, case in self.cases.items()
                      if name not in recording or recording[name].digest != case.digest]
        for name, case in self.cases.items():
            results = [result for release in self.recordings if (result := self.recorded(name, release))]
            if not any(result.exit == 0 or case.fails for result in results) and not self.is_listed(name):
                found.append(f"{name} works in no release: correct it, or mark it with `fails = true`")
        return found

    def stale_entries(self) -> list[str]:
        return [f"{ACCEPTED.name}: the entry of {entry.case} for {entry.release} {problem}"
                for entry in self.accepted if (problem := self.staleness(entry))]

    def staleness(self, entry: Accepted) -> str | None:
        old, expected = self.recorded(entry.case, entry.release), self.expected(entry)
        if entry.case not in self.cases or not old:
            return "names no recorded result"
        if not expected:
            return f"expects the result of {entry.now}, which has none"
        if old == expected:
            return "expects what that release gave, so remove it"
        if len(self.entries(entry.case, entry.release)) > 1:
            return "is there twice"
        return None if entry.reason else "has no reason"
