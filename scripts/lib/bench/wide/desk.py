"""Where the cases of one area run: a client, a meter for each side, and the size of the input."""

import argparse
import contextlib
import fnmatch
import os
import signal
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import TypeVar

from bench.wide.meter import Meter
from cluster import Client, Cluster, stop, until, workspace
from engine_gates.common import shell
from standing_pair import listens

SMALL, LARGE = "small", "large"
TIMEOUT = 1800
#: As many commands at a time as `coterie up` has slots.
SLOTS = max(os.cpu_count() or 1, 3)
XARGS = f"xargs -P{SLOTS}"
SUM = "awk '{ sum += $1 } END { print sum }'"
#: A line for bash, or a function. A string that it returns is its output.
Action = str | Callable[[], object]
T = TypeVar("T")
C = TypeVar("C", bound=Cluster)


class Desk:
    #: Runs the lines for bash. An area sets it first.
    client: Client

    def __init__(self, programs: Path, options: argparse.Namespace, size: str, ours: Meter, theirs: Meter, cleanup: contextlib.ExitStack) -> None:
        self.programs, self.options, self.size, self.ours, self.theirs, self.cleanup = programs, options, size, ours, theirs, cleanup

    @property
    def directory(self) -> Path:
        return self.client.directory

    @property
    def is_small(self) -> bool:
        """Rows that have no input to scale run only with the small size."""
        return self.size == SMALL

    def pick(self, small: T, large: T) -> T:
        return small if self.is_small else large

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

    def without_cluster(self) -> None:
        self.client = Client(self.programs, self.cleanup.enter_context(workspace()))
        self.client.environment |= {"LANG": "C.UTF-8", "TMPDIR": str(self.directory)}

    def up(self, *flags: str) -> None:
        """Starts the three nodes of `coterie up`, which share the machine's cores as the peers' processes do."""
        self.without_cluster()
        self.cleanup.callback(self.client.attempt, "down")
        with self.ours.counting():
            self.client.run("up", "--detach", *flags)
        until("the newest feature level", lambda: (level := self.client.json("status")["featureLevel"])["cluster"] == level["node"])
        self.run("coterie scatter --index 3 --leaf true")
        self.ours.calibrate()

    @contextlib.contextmanager
    def running(self, command: str) -> Iterator[None]:
        with open(self.directory / "servers.log", "ab") as log:
            process = subprocess.Popen(["bash", "-c", f"exec {command}"], stdin=subprocess.DEVNULL, stdout=log, stderr=log,
                                       env=self.client.environment, cwd=self.directory)
        try:
            yield
        finally:
            stop(process, signal.SIGKILL)

    def serve(self, meter: Meter, command: str, port: int) -> None:
        """Starts a server on loopback, for the rest of the area."""
        with meter.counting():
            self.cleanup.enter_context(self.running(command))
        until(f"{command} listens", lambda: listens(port))
