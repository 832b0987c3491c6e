"""The gate for running shards where their input is."""

from collections.abc import Iterator
from pathlib import Path

from bench.rows import Limit, Row
from cluster import Cluster
from engine_gates.common import LAPTOP, laptop, shape, timed, traffic, write_random_lines

SIZE, MEGABITS = 100 * 10**6, 100


def count_lines(binaries: Path, runs: int) -> Iterator[tuple[float, float]]:
    """For each run: the rate as a share of one link's, and the bytes that the client's node sends for each byte of input."""
    with Cluster(binaries, 4, hosts=True) as cluster, laptop(cluster) as client:
        count = write_random_lines(cluster.directory / "input", SIZE)
        shape(cluster, MEGABITS, [*cluster.names, LAPTOP])
        for _ in range(runs):
            before = traffic(cluster, cluster.names[0])[1]
            seconds = timed(client, "coterie scatter --input input --leaf 'wc -l' | awk '{n += $1} END {print n}'", f"{count}\n")
            yield SIZE * 8 / seconds / (MEGABITS * 10**6), (traffic(cluster, cluster.names[0])[1] - before) / SIZE


def gate_locality(binaries: Path) -> list[Row]:
    """wc -l on four hosts with slow links"""
    [(_, forwarded)] = count_lines(binaries, runs=1)
    return [Limit("wc -l on 4 hosts: bytes that the client's node sends / input", forwarded, most=1.3)]
