"""Injects faults into three hosts while attached, detached, ordered and unordered scatter jobs run. Needs root.

Each attempt of a shard reports its start to this script and prints a random value. No shard may start after a client knew
that it was done. Each result must have every shard once, equal the attached output, and be the same through every node.
Most faults aim at the node of a root. Killing all hosts does not drop the page cache, so it cannot reveal a missing sync.
Exit codes: 0 all guarantees held, 1 one was violated or the cluster did not recover, 2 wrong usage.
"""

import argparse
import itertools
import random
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from checks import chaos_scatter_bulk as bulk
from checks.chaos_scatter_cluster import ScatterCluster
from checks.chaos_scatter_faults import KINDS, WEIGHTS, Faults
from checks.chaos_scatter_judge import Violation, clock
from checks.chaos_scatter_load import Load, running_load
from cluster import Failure, new_parser, until


def series(kinds: list[str], seed: int) -> Iterator[str]:
    """Each kind once, and then by weight."""
    dice = random.Random(seed)
    yield from dice.sample(kinds, len(kinds))
    weighted = [kind for kind in kinds for _ in range(WEIGHTS[KINDS[kind]])]
    while True:
        yield from dice.sample(weighted, len(weighted))


def await_recovery(cluster: ScatterCluster, load: Load) -> None:
    cluster.await_agreement()
    count = load.done_count()
    until("a shard is done after the fault", lambda: load.done_count() > count or any(lane.done() for lane in load.lanes))
    load.raise_failure()


def report(load: Load, faults: Faults) -> list[str]:
    """Prints the figures, and returns the violations."""
    jobs = list(load.jobs.values())
    print(f"{sum(bool(job.results) for job in jobs)} jobs checked, {load.done_count()} shards done, "
          f"{sum(len(job.starts) for job in jobs)} starts, {sum(len(job.results) for job in jobs)} results compared")
    for text, count in sorted(load.setbacks.items()):
        print(f"allowed during a fault: {text}, {count} times")
    for cause, delays in sorted(faults.redispatch.items()):
        print(f"root's host {cause}, from detection to dispatch: median {statistics.median(delays):.2f} s, "
              f"longest {max(delays):.2f} s of {len(delays)}; goal 1 s")
    violations = [text for job in jobs for text in job.violations()]
    for text in violations[:40]:
        print(f"WRONG: {text}")
    return violations


def run_faults(options: argparse.Namespace, directory: Path) -> None:
    print(f"seed {options.seed}: {options.rounds} faults", flush=True)
    with ScatterCluster(options.binaries, directory) as cluster, running_load(cluster, options.shards, options.seed) as load:
        faults = Faults(cluster, load, options.seed)
        try:
            await_recovery(cluster, load)
            for number, kind in enumerate(itertools.islice(series(options.only, options.seed), options.rounds), 1):
                began = time.time()
                print(f"{number:4} {clock(began)} {kind:11}", end="", flush=True)
                print(KINDS[kind](faults), end="", flush=True)
                await_recovery(cluster, load)
                print(f" ({time.time() - began:.1f} s)", flush=True)
            cluster.await_repair(faults.unrepaired)
            load.finish()
        except (Failure, Violation, subprocess.SubprocessError):
            print()
            for words in (("get", "pods"), ("gather", "list"), ("events",)):
                state = cluster.attempt("--json", *words)
                (directory / f"{'-'.join(words)}.json").write_text(state.stdout or state.stderr)
            raise
        finally:
            violations = report(load, faults)
    if violations:
        raise Violation(f"{len(violations)} guarantees violated")
    print("no committed shard ran again; no result was lost, doubled or changed")


def run_bulk(options: argparse.Namespace, directory: Path) -> None:
    bulk.write_input(directory, options.bulk)
    for moment in ("before", "after"):
        (directory / moment).mkdir()
        with ScatterCluster(options.binaries, directory / moment) as cluster:
            print(bulk.destroy_node(cluster, directory, moment), flush=True)


def parse() -> argparse.Namespace:
    parser = new_parser(__doc__, epilog="kinds of fault:\n" + "\n".join(f"  {kind:12}{fault.__doc__}" for kind, fault in KINDS.items()))
    parser.add_argument("--rounds", type=int, default=len(KINDS), metavar="N", help="how many faults (default: each kind once)")
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32), metavar="N",
                        help="repeats the kinds and durations of an earlier run")
    parser.add_argument("--only", type=lambda text: text.split(","), default=list(KINDS), metavar="KIND,…")
    parser.add_argument("--shards", type=int, default=40, metavar="N", help="shards in each job (default 40)")
    parser.add_argument("--bulk", type=int, nargs="?", const=1000, metavar="MB",
                        help="instead of the faults: a detached job with this much input (default 1000), of which one node "
                             "is destroyed before its end and, in a second run, after it")
    parser.add_argument("--keep", action="store_true", help="keep the records and logs of a run that passed")
    options = parser.parse_args()
    if unknown := sorted(set(options.only) - set(KINDS)):
        parser.error(f"--only {','.join(unknown)}: the kinds are {', '.join(KINDS)}")
    if options.rounds < 0 or options.shards < 20 or options.bulk is not None and options.bulk < 1:
        parser.error("--rounds must be at least 0, --shards at least 20, and --bulk at least 1")
    return options


def main() -> None:
    options = parse()
    directory = Path(tempfile.mkdtemp(prefix="coterie-chaos-", dir="/var/tmp"))
    is_kept = True
    try:
        (run_bulk if options.bulk else run_faults)(options, directory)
        is_kept = options.keep
    except Violation as error:
        raise Failure(str(error)) from None
    finally:
        if is_kept:
            print(f"records and logs: {directory}", file=sys.stderr)
        else:
            shutil.rmtree(directory)
