"""Where the cases of one area run: a client, a meter for each side, and the size of the input."""

import argparse
import contextlib
import fnmatch
from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

from bench.wide.meter import Meter
from cluster import Client, Cluster
from engine_gates.common import shell

SMALL, LARGE = "small", "large"
TIMEOUT = 1800
#: A line for bash, or a function. A string that it returns is its output.
Action = str | Callable[[], object]
T = TypeVar("T")
C = TypeVar("C", bound=Cluster)


class Desk:
    #: Runs the lines for bash. An area sets it first.
    client: Client

    def __init__(self, programs: Path, options: argparse.Namespace, size: str, ours: Meter, theirs: Meter, cleanup: contextlib.ExitStack) -> None:
        self.programs, self.options, self.size, self.ours, self.theirs, self.cleanup = programs, options, size, ours, theirs, cleanup

    def pick(self, small: T, large: T) -> T:
        return small if self.size == SMALL else large

    def wants(self, *names: str) -> bool:
        return any(fnmatch.fnmatch(name, pattern) for name in names for pattern in self.options.only)

    def run(self, action: Action) -> str:
        output = shell(self.client, f"set -e; {action}", seconds=TIMEOUT) if isinstance(action, str) else action()
        return output if isinstance(output, str) else ""

    def start(self, cluster: C) -> C:
        with self.ours.counting():
            self.cleanup.enter_context(cluster)
        self.ours.calibrate()
        return cluster
