"""The summary line that ends scripts/test and .ci/run."""

import json
from dataclasses import asdict, dataclass
from pathlib import Path

FILE = ".build/test-summary.json"


@dataclass
class Tally:
    passed: int = 0
    failed: int = 0
    skipped: int = 0

    def __add__(self, other: "Tally") -> "Tally":
        return Tally(self.passed + other.passed, self.failed + other.failed, self.skipped + other.skipped)

    def __str__(self) -> str:
        return f"{self.passed} passed, {self.failed} failed, {self.skipped} skipped"

    def save(self, clone: Path) -> None:
        (clone / FILE).write_text(json.dumps(asdict(self)))

    @staticmethod
    def take(clone: Path) -> "Tally":
        """The result of the last scripts/test in a clone, once; zeros if there was none."""
        path = clone / FILE
        tally = Tally(**json.loads(path.read_text())) if path.exists() else Tally()
        path.unlink(missing_ok=True)
        return tally
