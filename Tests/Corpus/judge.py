"""Decides which differences from the recording are breaks."""

import textwrap
import tomllib
from dataclasses import dataclass
from typing import Any

from cases import FOLDER, Case, Recording, Result
from cluster import Failure

ACCEPTED = FOLDER / "accepted.toml"


@dataclass(frozen=True)
class Accepted:
    """One case's accepted difference from the previous release."""

    case: str
    reason: str
    #: The result that is expected instead.
    now: Result


def parse_accepted(document: dict[str, Any]) -> list[Accepted]:
    entries = []
    for number, table in enumerate(document.get("difference", []), 1):
        try:
            entries += [Accepted(case, " ".join(table["reason"].split()), Result(**table["now"])) for case in table["cases"]]
        except (KeyError, TypeError) as error:
            raise Failure(f"{ACCEPTED}: difference {number} needs `cases`, `reason` and `now`: {error}") from None
    return entries


def load_accepted() -> list[Accepted]:
    return parse_accepted(tomllib.loads(ACCEPTED.read_text(encoding="utf-8")))


def with_difference(title: str, expected: Result, actual: Result) -> str:
    return f"{title}\n{textwrap.indent(expected.difference(actual), '    ')}"


@dataclass(frozen=True)
class Judge:
    cases: dict[str, Case]
    recording: Recording
    accepted: list[Accepted]

    def entries(self, name: str) -> list[Accepted]:
        return [entry for entry in self.accepted if entry.case == name]

    def breaks(self, name: str, actual: Result) -> list[str]:
        """Says how `actual` differs from what is expected. A case without a record is among the `recording_problems`."""
        if entries := self.entries(name):
            expected, title = entries[0].now, f"not the result that {ACCEPTED.name} expects"
        elif name in self.recording:
            expected, title = self.recording[name].result, "unlisted difference from the previous release"
        else:
            return []
        return [] if expected == actual else [with_difference(title, expected, actual)]

    def recording_problems(self) -> list[str]:
        """Finds the cases that the recording does not pin, and records without a case."""
        remedy = "run scripts/check corpus --record with the previous release's programs"
        found = [f"{name} is recorded, but is no case: {remedy}" for name in self.recording if name not in self.cases]
        for name, case in self.cases.items():
            if name not in self.recording or self.recording[name].digest != case.digest:
                found.append(f"{name} is new or edited: {remedy}")
            elif self.recording[name].result.exit != 0 and not case.fails and not self.entries(name):
                found.append(f"{name} fails in the previous release: correct it, list its result in {ACCEPTED.name}, or mark it with `fails = true`")
        return found

    def stale_entries(self) -> list[str]:
        return [f"{ACCEPTED.name}: the entry of {entry.case} {problem}" for entry in self.accepted if (problem := self.staleness(entry))]

    def staleness(self, entry: Accepted) -> str | None:
        if entry.case not in self.cases or entry.case not in self.recording:
            return "names no recorded result"
        if self.recording[entry.case].result == entry.now:
            return "expects what the previous release gave, so remove it"
        if len(self.entries(entry.case)) > 1:
            return "is there twice"
        return None if entry.reason else "has no reason"
