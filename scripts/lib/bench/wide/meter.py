"""The CPU time of a group of processes. A control group also counts those that have ended, and is finer than clock ticks."""

import contextlib
import os
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from cluster import until

VERSION_1 = Path("/sys/fs/cgroup/cpuacct")
#: A group is quiet if it uses at most this share of a core, beyond twice its idle rate, for PAUSE seconds.
QUIET, PAUSE, MOST_PAUSES = 0.05, 0.06, 80


def own_group() -> Path:
    entries = [line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines()]
    root, controller = (VERSION_1, "cpuacct") if VERSION_1.exists() else (Path("/sys/fs/cgroup"), "")
    return root / next(path for _, names, path in entries if controller in names.split(",")).lstrip("/")


class Meter:
    def __init__(self, group: Path) -> None:
        self.group = group
        #: CPU seconds for each second without work.
        self.idle_rate = 0.0

    @contextlib.contextmanager
    def counting(self) -> Iterator[None]:
        """Counts this process during the block, and those that it starts there for good."""
        before = own_group()
        (self.group / "cgroup.procs").write_text("0")
        try:
            yield
        finally:
            (before / "cgroup.procs").write_text("0")

    def seconds(self) -> float:
        if VERSION_1.exists():
            return int((self.group / "cpuacct.usage").read_text()) / 1e9
        return int((self.group / "cpu.stat").read_text().split()[1]) / 1e6

    def rate(self, seconds: float) -> float:
        before = self.seconds()
        time.sleep(seconds)
        return (self.seconds() - before) / seconds

    def calibrate(self) -> None:
        self.idle_rate = sorted(self.rate(0.3) for _ in range(3))[1]

    def settle(self) -> None:
        """Waits for the work that follows a command, such as removing its pods."""
        for _ in range(MOST_PAUSES):
            if self.rate(PAUSE) < QUIET + 2 * self.idle_rate:
                return


@contextlib.contextmanager
def new_meter() -> Iterator[Meter]:
    group = Path(tempfile.mkdtemp(prefix="coterie-bench-", dir=own_group()))

    def remove() -> bool:
        for directory, _, _ in os.walk(group, topdown=False):
            os.rmdir(directory)
        return True

    try:
        yield Meter(group)
    finally:
        until("the processes of the benchmark have ended", remove, 30)
