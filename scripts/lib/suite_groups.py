"""Divides the tests into groups, each of which is one process."""

import re
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from fnmatch import fnmatch
from pathlib import Path
from typing import Literal

INTEGRATION = "IntegrationTests."
#: Each test file in these folders is a group.
PYTEST_FOLDERS = ["Tests/Processes", "clients/python/tests", "Tests/Scripts"]
#: These Swift groups start first, so that none of them runs alone at the end.
LONGEST = ("PatternTests", "NodeCoreTests.SimulationTests", f"{INTEGRATION}Integration/StoredState", f"{INTEGRATION}Integration/Workloads")
EVERYDAY = Path("Tests/everyday.txt")
QUICK = Path("Tests/quick.txt")


@dataclass(frozen=True)
class Group:
    name: str
    command: list[str]
    #: How the command reports its tests. With "exit", it is a single test.
    report: Literal["swift", "junit", "exit"]

    @property
    def is_unit_test(self) -> bool:
        return self.report == "swift" and not self.name.startswith(INTEGRATION)

    @property
    def is_everyday(self) -> bool:
        return self.is_unit_test or any(fnmatch(self.name, pattern) for pattern in entries(EVERYDAY))


def entries(path: Path) -> list[str]:
    return [line for line in path.read_text().splitlines() if line and not line.startswith("#")]


def script_groups(programs: str) -> Iterator[Group]:
    """The groups that need only the product's programs."""
    yield Group("Lint", ["scripts/lint"], "exit")
    yield Group("Demo", ["scripts/demo", "--no-build"], "exit")
    yield Group("Corpus of ordinary jobs", ["scripts/check", "corpus", "--binaries", programs], "junit")
    for folder in PYTEST_FOLDERS:
        for file in sorted(Path(folder).glob("test_*.py")):
            yield Group(str(file), ["scripts/test-python", str(file)], "junit")


def differential_group(programs: str) -> Group:
    """Two cases at a time, because other groups run beside it. Its Swift client is compiled with the tests."""
    return Group("Differential test", ["scripts/check", "differential", "--short", "--programs", programs, "--parallel", "2"], "junit")


def swift_groups(program: list[str]) -> list[Group]:
    """A group is a target, a suite of the two targets that take longest, or one simulation of whole clusters."""
    names = subprocess.check_output([*program, "--list-tests"], text=True, timeout=300)
    units = [rf"{re.escape(INTEGRATION)}(?:Integration/)?\w+\W", r"NodeCoreTests\.(?:\w*SimulationTests/)?\w+\W", r"\w+\."]
    prefixes = set(re.findall(f"(?m)^(?:{'|'.join(units)})", names))
    ordered = sorted(prefixes, key=lambda prefix: (not prefix.startswith(LONGEST), prefix.startswith(INTEGRATION), prefix))
    return [Group(prefix[:-1], [*program, "--filter", "^" + re.escape(prefix)], "swift") for prefix in ordered]


def quick_groups(program: list[str]) -> list[Group]:
    lines = entries(QUICK)
    skips = [word for line in lines if line.startswith("!") for word in ("--skip", "^" + re.escape(line[1:]))]
    return [Group(line, [*program, "--filter", rf"^{re.escape(line)}\W", *skips], "swift") for line in lines if not line.startswith("!")]
