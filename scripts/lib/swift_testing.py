"""Reads the outcome of each test from Swift Testing's JSON event stream (version 0)."""

import json
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Literal


@dataclass(frozen=True)
class Outcome:
    name: str
    result: Literal["passed", "failed", "skipped"]
    reason: str = ""


def outcomes(lines: Iterable[str]) -> list[Outcome]:
    """One outcome for each test function that the run announced. A test that never ended, as after a crash, has failed."""
    tests: list[str] = []
    ended: set[str] = set()
    failed: set[str] = set()
    skipped: dict[str, str] = {}
    for line in lines:
        if not line.endswith("\n"):
            break  # The process died while writing.
        record = json.loads(line)["payload"]
        test = record.get("testID", "")
        match record["kind"]:
            case "function":
                tests.append(record["id"])
            case "testEnded":
                ended.add(test)
            case "testSkipped" | "testCancelled" | "testCaseCancelled":
                skipped[test] = " ".join(message["text"] for message in record["messages"])
            case "issueRecorded" if not record["issue"]["isKnown"]:
                failed.add(test)

    def outcome(test: str) -> Outcome:
        name = test.rpartition("/")[0]  # An ID ends with the source location.
        if test in failed:
            return Outcome(name, "failed", "recorded an issue")
        if test in skipped:
            return Outcome(name, "skipped", skipped[test])
        return Outcome(name, "passed") if test in ended else Outcome(name, "failed", "did not finish")

    return [outcome(test) for test in tests]
