"""Counters of what a cluster spends: commits, CPU time, syncs and memory."""

import contextlib
import ctypes
import os
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path

from cluster import Cluster, stop, until

PR_SET_CHILD_SUBREAPER = 36


def commits(cluster: Cluster) -> int:
    """The number of log entries so far."""
    return int(cluster[cluster.leader()].client.json("status")["commitIndex"])


def cpu_seconds() -> float:
    """The CPU time of all processes that this one has started, directly or not, in steps of a clock tick for each.

    The first call makes this process the parent of orphans, so make it before starting a cluster.
    """
    ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
    ticks, pending = 0, [str(os.getpid())]
    while pending:
        with contextlib.suppress(OSError):
            process = Path("/proc") / pending.pop()
            pending += [pid for task in process.glob("task/*/children") for pid in task.read_text().split()]
            if process.name != str(os.getpid()):
                ticks += sum(map(int, (process / "stat").read_text().rpartition(")")[2].split()[11:15]))
    own = os.times()
    return ticks / os.sysconf("SC_CLK_TCK") + own.children_user + own.children_system


@contextlib.contextmanager
def syncs(cluster: Cluster) -> Iterator[list[str]]:
    """Traces the agents during the block. After it, the list has a line for each sync of a file or directory."""
    trace, calls = cluster.directory / "syncs.trace", list[str]()
    agents = [node.process.pid for node in cluster.nodes]
    tracer = subprocess.Popen(["strace", "-f", "-qq", "-y", "-e", "trace=fsync,fdatasync", "-e", "signal=none", "-o", str(trace),
                               *(f"-p{pid}" for pid in agents)], stderr=subprocess.DEVNULL)
    try:
        until("strace has attached", lambda: all("TracerPid:\t0\n" not in status.read_text()
                                                 for pid in agents for status in Path(f"/proc/{pid}/task").glob("*/status")))
        yield calls
    finally:
        stop(tracer, signal.SIGINT)
    calls += [line for line in trace.read_text().splitlines() if "sync(" in line]


def agent_seconds(cluster: Cluster) -> float:
    """The CPU time of all threads of the agents, from the scheduler's nanoseconds: clock ticks are too coarse for small jobs."""
    return sum(int(path.read_text().split()[0]) for node in cluster.nodes for path in Path(f"/proc/{node.process.pid}/task").glob("*/schedstat")) / 1e9


def peak_memory(process: int) -> float:
    """The MiB of the largest among a process and its descendants."""
    try:
        status = Path(f"/proc/{process}/status").read_text()
        children = [int(word) for path in Path(f"/proc/{process}/task").glob("*/children") for word in path.read_text().split()]
    except OSError:
        return 0
    own = [int(line.split()[1]) / 1024 for line in status.splitlines() if line.startswith("VmHWM")]
    return max([*own, *map(peak_memory, children)], default=0)
