"""Strain on all nodes alike is no node's fault: it causes no more elections and moved pods than in the previous release."""

import contextlib
import itertools
import os
import signal
import subprocess
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

from checks.lasting_cluster import THIRD, LastingCluster
from checks.lasting_load import Queue, Service, Singleton, Worker, attached_job
from checks.lasting_watch import Gate, watch
from cluster import TIMEOUT, Failure, stop, until
from engine_gates.common import shape, traffic
from host_faults import slow_syncs
from link_faults import ONE_IN_TWENTY, dropping

SECONDS, PUT_SECONDS, MOST_ROUNDS = 45, 15, 3
MEGABITS, SHARD_BYTES = 10, 500_000
Strain = Callable[[LastingCluster], contextlib.AbstractContextManager[None]]


@contextlib.contextmanager
def busy_cores(_: LastingCluster) -> Iterator[None]:
    with contextlib.ExitStack() as stack:
        for _spinner in range(4 * len(os.sched_getaffinity(0))):
            # The scheduler may share the cores between sessions, and each agent has its own.
            stack.callback(stop, subprocess.Popen(["sh", "-c", "while kill -0 $PPID; do :; done"], start_new_session=True), signal.SIGKILL)
        yield


@contextlib.contextmanager
def full_links(cluster: LastingCluster) -> Iterator[None]:
    """The small job moves shards and results while the large one still stores its input."""
    shape(cluster, MEGABITS)
    capacity = MEGABITS * 10**6 // 8 * SECONDS
    shards = capacity // SHARD_BYTES
    with attached_job(cluster, "small", shards // 8, 0, SHARD_BYTES), attached_job(cluster, "large", shards, 0, SHARD_BYTES):
        yield
    if (most := max(max(traffic(cluster, name)) for name in cluster.names)) < capacity / 2:
        raise Failure(f"with {cluster.programs}, the busiest link was only {most / capacity:.0%} full")


STRAINS: dict[str, Strain] = {
    "busy-cores": busy_cores,
    "slow-syncs": lambda cluster: slow_syncs([node.process.pid for node in cluster.nodes], 1000),
    "loss": lambda cluster: dropping(cluster, itertools.permutations(cluster.names, 2), ONE_IN_TWENTY),
    "full-links": full_links,
}


def term(cluster: LastingCluster) -> int:
    return max(int(until(f"{name} answers", partial(cluster.status, name))["term"]) for name in cluster.names)


def placements(cluster: LastingCluster) -> set[tuple[str, str]]:
    return {(pod["metadata"]["uid"], pod["spec"].get("nodeName")) for pod in until("the pods are listed", cluster.pods)
            if not pod["metadata"].get("deletionTimestamp")}


def measure(cluster: LastingCluster, strain: Strain) -> dict[str, int]:
    Service(cluster)
    Worker(cluster)
    singleton, queue = Singleton(cluster), Queue(cluster, seconds=PUT_SECONDS)
    cluster.lead(THIRD)
    first_term, placed = term(cluster), placements(cluster)
    with strain(cluster):
        misses = watch([Gate(f"puts@{name}", partial(queue.put, name), TIMEOUT) for name in cluster.names], SECONDS)
    if misses:
        raise Failure(f"with {cluster.programs}: {'; '.join(misses)}")
    counts = {"elections": term(cluster) - first_term, "moved pods": len(placed - placements(cluster)), "puts": len(queue.acknowledged)}
    singleton.verify()
    queue.verify()
    return counts


def stays_calm(programs: Path, previous: Path, strain: Strain) -> str:
    """The counts of one build vary, so a worse round is repeated. A count fails if each of its values is above all of the previous release."""
    old, new = [], []
    while True:
        with LastingCluster(previous) as cluster:
            old.append(measure(cluster, strain))
        with LastingCluster(programs) as cluster:
            new.append(measure(cluster, strain))
            counts = {title: ([run[title] for run in new], [run[title] for run in old]) for title in new[0]}
            figures = ", ".join(f"{title} {now} (previous release: {before})" for title, (now, before) in counts.items())
            if all(min(now) <= max(before) for now, before in (counts["elections"], counts["moved pods"])):
                return figures
            if len(new) == MOST_ROUNDS:
                raise Failure(figures)
