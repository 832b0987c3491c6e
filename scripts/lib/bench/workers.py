"""Measures what more and more worker nodes cost the leader. Needs root.

Three members and the container workers, each with one core, are processes in network namespaces. Shards sleep for some seconds and print
a line. Bytes are counted at the leader's interface, with all headers. Prints a table on stderr and one JSON object on stdout.
"""

import functools
import os
import re
import statistics
import time
from collections.abc import Iterator
from pathlib import Path

from bench.options import parse_with_previous
from bench.report import report
from bench.rows import Row
from cluster import Cluster, Failure, Node, new_parser, workspace
from engine_gates.common import expect, shell, traffic

MEMBERS, JOB_SECONDS, IDLE_SECONDS = 3, 40, 10
#: With more shards a second, sixty workers would fill the two cores of a small machine.
RATE_LIMIT = 15


def costs(node: Node) -> tuple[float, float, float]:
    """The time, the agent's CPU seconds, and the bytes that its host has sent and received."""
    fields = Path(f"/proc/{node.process.pid}/stat").read_text().rpartition(")")[2].split()
    return time.monotonic(), (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK"), sum(traffic(node.cluster, node.name))


def costs_since(node: Node, before: tuple[float, float, float]) -> list[float]:
    return [now - then for now, then in zip(costs(node), before, strict=True)]


def memory(node: Node, field: str) -> float:
    return int(re.findall(rf"{field}:\s+(\d+)", Path(f"/proc/{node.process.pid}/status").read_text())[0]) / 1024


def measure(programs: Path, count: int) -> Iterator[Row]:
    cluster = Cluster(programs, MEMBERS + count, "--sandbox", "none", hosts=True)
    cluster.founders = MEMBERS
    members, workers = cluster.nodes[:MEMBERS], cluster.nodes[MEMBERS:]
    for node in cluster.nodes:
        node.flags = [f"--join={member.address}" for member in members]
        node.flags += [f"--expect={MEMBERS}", "--container-workers"] if node in members else ["--worker", "--worker-image=bench", "--cores=1"]
    # On hosts of their own, the workers would take neither the members' disk nor their cores.
    memory_disk = cluster.cleanup.enter_context(workspace("/dev/shm"))
    for node in workers:
        node.data = memory_disk / node.name
        node.socket = f"unix:{node.data}/agent.sock"
    with cluster:
        for node in members:
            os.setpriority(os.PRIO_PGRP, node.process.pid, -15)
            if (session := Path(f"/proc/{node.process.pid}/autogroup")).exists():
                session.write_text("-15")
        leader, client = cluster[cluster.leader()], cluster.client([member.name for member in members])
        term = client.json("leader")["term"]
        # Gossip still spreads the joins at first.
        time.sleep(IDLE_SECONDS)
        before, worker_before = costs(leader), costs(workers[0])
        time.sleep(IDLE_SECONDS)
        seconds, cpu, size = costs_since(leader, before)
        yield Row("idle leader, % of a core", 100 * cpu / seconds)
        yield Row("idle leader, KB/s", size / seconds / 1000)
        yield Row("idle worker, KB/s", costs_since(workers[0], worker_before)[2] / seconds / 1000)
        duration = max(2, count // RATE_LIMIT)
        before, shards = costs(leader), count * (JOB_SECONDS // duration)
        expect("the job", shell(client, f"coterie scatter --index {shards} --leaf 'sleep {duration}; echo' | wc -l", seconds=600).strip(), str(shards))
        seconds, cpu, size = costs_since(leader, before)
        if client.json("leader")["term"] != term:
            raise Failure("the leader changed meanwhile (repeat this on an idle machine)")
        yield Row("shards a second", shards / seconds)
        yield Row("busy leader, % of a core", 100 * cpu / seconds)
        yield Row("leader, ms of CPU for a shard", 1000 * cpu / shards)
        yield Row("leader, KB for a shard", size / shards / 1000)
        yield Row("worker's agent, peak MiB", statistics.median(memory(node, "VmHWM") for node in workers))
        yield Row("worker's agent, MiB without the program's file", statistics.median(memory(node, "RssAnon") for node in workers))


def main() -> int:
    parser = new_parser(__doc__)
    parser.add_argument("--workers", type=int, nargs="+", default=[10, 30, 60], metavar="N", help="default: 10 30 60")
    options = parse_with_previous(parser)
    return report({f"{count} workers": functools.partial(measure, count=count) for count in options.workers}, options.binaries, options.previous)
