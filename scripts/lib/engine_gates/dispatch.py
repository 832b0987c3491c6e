"""Gates for how shards reach the leaves, and for the fixed costs of a job."""

import statistics
import time
from pathlib import Path

from cluster import Client, Cluster, Failure

from engine_gates.common import LAPTOP, Row, await_no_pods, commits, cpu_seconds, laptop, shape, shell, syncs, traffic, write_random_lines

#: Reads ahead, as most programs do, so what is in its pipe cannot be taken back.
STREAM_LEAF = """
import sys, time
for line in sys.stdin:
    if line.startswith("slow"):
        time.sleep(1)
    print(line, end="", flush=True)
"""


def timed(client: Client, command: str, expected: str) -> float:
    began = time.monotonic()
    if (output := shell(client, command)) != expected:
        raise Failure(f"{command} printed {output[:100]!r}, not {expected[:100]!r}")
    return time.monotonic() - began


def gate_slow_lines(binaries: Path) -> list[Row]:
    """slow lines among quick ones spread over the stream leaves"""
    lines = "".join(f"{'slow' if 20_000 <= number < 20_032 else 'quick'} {number}\n" for number in range(40_032))
    with Cluster(binaries) as cluster:
        (cluster.directory / "lines").write_text(lines)
        (cluster.directory / "leaf.py").write_text(STREAM_LEAF)
        command = "coterie scatter --stream-leaf --lines 1 --parallel 16 --file leaf.py --leaf 'python3 leaf.py' <lines"
        seconds = timed(cluster.client(), command, lines)
    return [Row("32 one-second lines among 40,000 quick ones, 16 stream leaves, s", seconds, most=5)]


def gate_locality(binaries: Path) -> list[Row]:
    """wc -l on four hosts with slow links, twice"""
    size, megabits = 100 * 10**6, 100
    with Cluster(binaries, 4, hosts=True) as cluster, laptop(cluster) as client:
        count = write_random_lines(cluster.directory / "input", size)
        shape(cluster, megabits, [*cluster.names, LAPTOP])
        command = "coterie scatter --input input --leaf 'wc -l' | awk '{n += $1} END {print n}'"

        def run() -> tuple[float, float]:
            """The rate as a share of one link's, and the bytes that the client's node sends for each byte of input."""
            before = traffic(cluster, cluster.names[0])[1]
            seconds = timed(client, command, f"{count}\n")
            return size * 8 / seconds / (megabits * 10**6), (traffic(cluster, cluster.names[0])[1] - before) / size

        (first, forwarded), (second, _) = run(), run()
    return [Row("wc -l on 4 hosts: bytes that the client's node sends / input, first run", forwarded, most=1.3),
            Row("wc -l on 4 hosts / one link's rate, first run", first),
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


def gate_small_job(binaries: Path) -> list[Row]:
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
            Row("64 trivial shards: commits", entries, most=12, required=False),
            Row("64 trivial shards: syncs on three nodes, slowed by strace", len(calls)),
            Row("64 trivial shards: time / xargs", seconds / peer)]


def gate_short_commands(binaries: Path) -> list[Row]:
    """the CPU time of one more short command"""
    few, many = 200, 4_200
    cpu_seconds()
    with Cluster(binaries) as cluster:
        ours, xargs = (costs(cluster, long)[1] - costs(cluster, short)[1] for short, long in zip(commands(few), commands(many), strict=True))
    return [Row("CPU ms for a short command, beyond xargs'", 1000 * (ours - xargs) / (many - few), most=0.5, required=False)]


def gate_strict(binaries: Path) -> list[Row]:
    """the CPU time that --strict adds to a short command in bash"""
    count = 2_000
    cpu_seconds()
    with Cluster(binaries) as cluster:
        def cpu(flags: str) -> float:
            return costs(cluster, f"{commands(count)[0]} {flags}")[1]

        added = statistics.median(cpu("--strict") - cpu("--shell bash") for _ in range(3))
    return [Row("CPU ms that --strict adds to a short command in bash", 1000 * added / count, most=1.5, required=False)]
