"""Measures how well a scatter job fills the slots of more and more hosts, beside xargs with as many slots. Needs root.

Hosts are network namespaces with 8 slots each, and shards sleep. Efficiency is the time that the shards need in all slots, divided by
the time of the whole command. The machine's real cores limit the rows with many short shards, also for xargs.
Prints a table on stderr and one JSON object on stdout.
"""

import functools
import time
from collections.abc import Iterator
from pathlib import Path

from bench.options import parse_with_previous
from bench.report import report
from bench.rows import Row
from cluster import Cluster, new_parser
from engine_gates.common import await_no_pods, shell

SLOTS_PER_HOST = 8
#: The seconds of a shard, and how many run one after another in each slot.
WAVES = {1.0: 12, 0.1: 30}
#: A case that would start more shards in a second measures the machine's own cores, and is left out.
RATE_LIMIT = 500
#: The least efficiency, by hosts and the seconds of a shard.
GOALS = {(12, 1.0): 0.9}
SCATTER = "coterie scatter --index {shards} --leaf 'sleep {seconds} && echo'"
XARGS = "seq {shards} | xargs -P{slots} -n1 sh -c 'sleep {seconds} && echo'"


def efficiency(cluster: Cluster, command: str, seconds: float) -> float:
    slots, waves = SLOTS_PER_HOST * len(cluster.nodes), WAVES[seconds]
    began = time.monotonic()
    shell(cluster.client(), f"test $({command.format(shards=slots * waves, slots=slots, seconds=seconds)} | wc -l) = {slots * waves}", seconds=300)
    return waves * seconds / (time.monotonic() - began)


def measure(programs: Path, count: int) -> Iterator[Row]:
    with Cluster(programs, count, "--cores", str(SLOTS_PER_HOST), hosts=True) as cluster:
        for seconds in WAVES:
            if count * SLOTS_PER_HOST / seconds <= RATE_LIMIT:
                yield Row(f"shards of {seconds:g} s, coterie", efficiency(cluster, SCATTER, seconds), least=GOALS.get((count, seconds)))
                await_no_pods(cluster.client())
                yield Row(f"shards of {seconds:g} s, xargs", efficiency(cluster, XARGS, seconds))


def main() -> int:
    parser = new_parser(__doc__)
    parser.add_argument("--hosts", type=int, nargs="+", default=[1, 3, 6, 12], metavar="N", help="default: 1 3 6 12")
    options = parse_with_previous(parser)
    return report({f"{count} hosts": functools.partial(measure, count=count) for count in options.hosts}, options.binaries, options.previous)
