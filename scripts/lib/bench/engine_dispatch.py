"""The parts of scripts/bench engine for how shards reach the leaves, and for the fixed costs of a job."""

import statistics
from pathlib import Path

from bench.costs import commits, cpu_seconds, syncs
from bench.rows import Row
from cluster import Cluster
from engine_gates.common import await_no_pods, shell, timed
from engine_gates.locality import count_lines

#: Reads ahead, as most programs do, so what is in its pipe cannot be taken back.
STREAM_LEAF = """
import sys, time
for line in sys.stdin:
    if line.startswith("slow"):
        time.sleep(1)
    print(line, end="", flush=True)
"""


def slow_lines(binaries: Path) -> list[Row]:
    """slow lines among quick ones spread over the stream leaves"""
    lines = "".join(f"{'slow' if 20_000 <= number < 20_032 else 'quick'} {number}\n" for number in range(40_032))
    with Cluster(binaries) as cluster:
        (cluster.directory / "lines").write_text(lines)
        (cluster.directory / "leaf.py").write_text(STREAM_LEAF)
        command = "coterie scatter --stream-leaf --lines 1 --parallel 16 --file leaf.py --leaf 'python3 leaf.py' <lines"
        seconds = timed(cluster.client(), command, lines)
    return [Row("32 one-second lines among 40,000 quick ones, 16 stream leaves, s", seconds, most=5)]


def locality(binaries: Path) -> list[Row]:
    """wc -l on four hosts with slow links, twice"""
    (first, _), (second, _) = count_lines(binaries, runs=2)
    return [Row("wc -l on 4 hosts / one link's rate, first run", first),
            Row("wc -l on 4 hosts / one link's rate, second run", second, least=2.5)]


def costs(cluster: Cluster, command: str) -> tuple[float, float, int]:
    """The seconds of a command, and the CPU seconds and commits until its pods are gone."""
    client, entries = cluster.nodes[0].client, commits(cluster)
    used = cpu_seconds()
    seconds = timed(client, command, "")
    await_no_pods(client)
    return seconds, cpu_seconds() - used, commits(cluster) - entries


def commands(count: int) -> tuple[str, str]:
    """Ours, and the same with xargs."""
    return f"seq {count} | coterie scatter --parallel 4 --args --leaf true", f"seq {count} | xargs -P4 -n1 sh -c true sh"


def small_job(binaries: Path) -> list[Row]:
    """the fixed costs of a job of 64 trivial shards"""
    cpu_seconds()
    with Cluster(binaries) as cluster:
        ours, xargs = commands(64)
        costs(cluster, ours)
        seconds, cpu, entries = map(statistics.median, zip(*(costs(cluster, ours) for _ in range(7)), strict=True))
        peer = statistics.median(timed(cluster.client(), xargs, "") for _ in range(7))
        with syncs(cluster) as calls:
            costs(cluster, ours)
    return [Row("64 trivial shards: CPU ms", 1000 * cpu),
            Row("64 trivial shards: commits", entries, most=12),
            Row("64 trivial shards: syncs on three nodes, slowed by strace", len(calls)),
            Row("64 trivial shards: time / xargs", seconds / peer)]


def one_line(binaries: Path) -> list[Row]:
    """the CPU time of a job of one line on 64 cores"""
    cpu_seconds()
    with Cluster(binaries, 1, "--cores", "64") as cluster:
        client = cluster.client()
        jobs = ["echo a | coterie scatter --args --leaf true", "coterie scatter --index 1 --leaf true"]
        seconds = [0.0, 0.0]
        for turn in range(22):
            before = cpu_seconds()
            shell(client, jobs[turn % 2])
            await_no_pods(client)
            # The first run of each warms the node up.
            seconds[turn % 2] += cpu_seconds() - before if turn >= 2 else 0
    return [Row("a one-line job on 64 cores: CPU time / that of --index 1", seconds[0] / seconds[1], most=1.5)]


def short_commands(binaries: Path) -> list[Row]:
    """the CPU time of one more short command"""
    few, many = 200, 4_200
    cpu_seconds()
    with Cluster(binaries) as cluster:
        ours, xargs = (costs(cluster, long)[1] - costs(cluster, short)[1] for short, long in zip(commands(few), commands(many), strict=True))
    return [Row("CPU ms for a short command, beyond xargs'", 1000 * (ours - xargs) / (many - few), most=0.5)]


def strict(binaries: Path) -> list[Row]:
    """the CPU time that the default adds to a short command in bash with --no-strict"""
    count = 2_000
    cpu_seconds()
    with Cluster(binaries) as cluster:
        def cpu(flags: str) -> float:
            return costs(cluster, f"{commands(count)[0]} {flags}")[1]

        added = statistics.median(cpu("--shell bash") - cpu("--shell bash --no-strict") for _ in range(3))
    return [Row("CPU ms that the default adds to a short command in bash with --no-strict", 1000 * added / count, most=1.5)]
