"""A node that returns behind a slow link gets a snapshot, and `status` says that it catches up."""

import signal
import time
from pathlib import Path

from checks.lasting_cluster import THIRD, VICTIM, LastingCluster, listed
from checks.lasting_load import Queue
from cluster import TIMEOUT, Failure, Node
from engine_gates.common import shape, traffic

MEGABITS, GOAL = 3, 1.3
JOB_BYTES, BACKLOG_JOBS, MOST_PASSING_JOBS = 50_000, 200, 2000
#: Brings a snapshot after 16 MiB of entries, which is more than the log keeps for followers.
FLAGS = ("--queue-memory", "32MiB")


def snapshot_bytes(node: Node) -> int:
    return max((file.stat().st_size for file in node.data.glob("snapshots/*.snap")), default=0)


def fill_until_snapshot(cluster: LastingCluster) -> int:
    """Returns the snapshot's size. Hardly any entries follow it."""
    queue = Queue(cluster, seconds=TIMEOUT)
    for _ in range(BACKLOG_JOBS):
        queue.put(THIRD, JOB_BYTES)
    for _ in range(MOST_PASSING_JOBS):
        if size := snapshot_bytes(cluster[THIRD]):
            return size
        queue.ask(THIRD, f"delete {queue.put(THIRD, JOB_BYTES)}", "DELETED")
    raise Failure("the leader has written no snapshot")


def slow_snapshot(programs: Path) -> str:
    with LastingCluster(programs, *FLAGS) as cluster:
        cluster.lead(THIRD)
        cluster.kill([VICTIM], signal.SIGTERM)
        size = fill_until_snapshot(cluster)
        shape(cluster, MEGABITS, [VICTIM])
        before, began = traffic(cluster, VICTIM)[0], time.monotonic()
        cluster.start([VICTIM])
        kinds: set[str] = set()
        while not (arrived := snapshot_bytes(cluster[VICTIM])) and time.monotonic() - began < TIMEOUT:
            kinds |= {item["kind"] for item in listed(cluster.status(), "catchingUp", "nodeUnreachable")}
            time.sleep(0.5)
        ratio = (traffic(cluster, VICTIM)[0] - before) / size
        figures = f"{size / 1e6:.1f} MB, {time.monotonic() - began:.1f} s, received / size {ratio:.2f} (goal {GOAL}{', MISSED' if ratio > GOAL else ''})"
        if not arrived or kinds != {"catchingUp"}:
            raise Failure(f"the snapshot has {'' if arrived else 'not '}arrived, and status listed {sorted(kinds)} | {figures}")
        return figures
