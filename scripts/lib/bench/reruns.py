"""Measures what a rerun costs when nothing has changed, on three nodes. Every output is checked. Needs root.

CPU time is that of all processes. The parts with large data need 7 GB of disk.
"""

import os
import statistics
import subprocess
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import hosts
from bench.costs import cpu_seconds
from bench.growth import SNAKEMAKE
from bench.options import parse_with_previous, parser_with_parts
from bench.report import Part, report
from bench.rows import Row
from cluster import REPOSITORY, Cluster, Failure, until

MEGABYTE, FIRST_RUN_SECONDS, SMALL_FILES = 1_000_000, 1_800, 10_000
#: A client does not remember files that are younger than this.
SETTLING_SECONDS = 2.2
WORKFLOW = f"""rule all:
    input: expand("out/{{n}}", n=range({SMALL_FILES}))
rule count:
    input: "in/{{n}}"
    output: "out/{{n}}"
    shell: "wc -c < {{input}} > {{output}}"
"""

Cost = tuple[float, float]


def cost(action: Callable[[], object], times: int, cluster: Cluster | None = None) -> Cost:
    """The mean CPU time, which is counted in clock ticks, and the median time that passes, in milliseconds."""
    before, waits = cpu_seconds(), []
    for _ in range(times):
        began = time.monotonic()
        action()
        waits.append(time.monotonic() - began)
    if cluster:
        until("no pod is left", lambda: not any(list(hosts.pod_processes(node.data)) for node in cluster.nodes))
    return 1000 * (cpu_seconds() - before) / times, 1000 * statistics.median(waits)


def rerun(cluster: Cluster, output: Callable[[str], bool], *flags: str, times: int = 15) -> Cost:
    def run(seconds: float = FIRST_RUN_SECONDS) -> None:
        if not output(printed := cluster.client().run("scatter", *flags, seconds=seconds)):
            raise Failure(f"scatter {' '.join(flags)} printed {printed[:200]!r}")

    time.sleep(SETTLING_SECONDS)
    cost(run, 2, cluster)
    return cost(run, times, cluster)


def compare(titles: tuple[str, str], ours: Cost, other: Cost, most: float) -> Iterator[Row]:
    for unit, first, second in zip(("CPU ms", "ms"), ours, other, strict=True):
        yield Row(f"{titles[0]}: {unit}", first)
        yield Row(f"{titles[1]}: {unit}", second)
        yield Row(f"{titles[0]} ÷ {titles[1]}: {unit}", first / second, most=most)


def write(path: Path, size: int, line_bytes: int = 1_000) -> None:
    """Lines of random digits."""
    path.parent.mkdir(parents=True, exist_ok=True)
    with path.open("w") as file:
        for _ in range(size // line_bytes):
            file.write(os.urandom(line_bytes // 2).hex()[1:] + "\n")


def adds_up_to(total: int) -> Callable[[str], bool]:
    return lambda printed: sum(map(int, printed.split())) == total


def large_files(programs: Path) -> Iterator[Row]:
    """all hits on four files with 2 GB, and with 2 kB"""
    with Cluster(programs) as cluster:
        costs = []
        for folder, size in (("large", 500 * MEGABYTE), ("small", 500)):
            for number in range(4):
                write(cluster.directory / folder / str(number), size, min(size, 1_000))
            costs.append(rerun(cluster, adds_up_to(4 * size), "--cache", "--files", f"{folder}/*", "--leaf", 'wc -c < "$1"'))
    yield from compare(("2 GB", "2 kB"), costs[0], costs[1], 1.5)


def large_input(programs: Path) -> Iterator[Row]:
    """all hits on an --input of 2 GB, and of 2 kB, each in 200 shards"""
    with Cluster(programs) as cluster:
        costs = []
        for name, size, line_bytes in (("large", 2_000 * MEGABYTE, 1_000), ("small", 2_000, 10)):
            write(cluster.directory / name, size, line_bytes)
            costs.append(rerun(cluster, adds_up_to(size), "--cache", "--input", name, "--header", "0", "--shards", "200", "--leaf", "wc -c"))
    yield from compare(("2 GB", "2 kB"), costs[0], costs[1], 1.5)


def project(programs: Path) -> Iterator[Row]:
    """a repeated --workdir of 500 MB in 200 files, and none"""
    with Cluster(programs) as cluster:
        for number in range(200):
            write(cluster.directory / f"project/d{number // 20}/f{number}", 48 * MEGABYTE if number < 10 else 105_000)
        job = "--index", "1", "--leaf", "echo 1"
        shipped, bare = rerun(cluster, adds_up_to(1), *job, "--workdir", "project"), rerun(cluster, adds_up_to(1), *job)
    yield from compare(("500 MB", "none"), shipped, bare, 1.5)


def many_files(programs: Path) -> Iterator[Row]:
    """all hits on 10,000 files, and Snakemake's rerun"""
    with Cluster(programs) as cluster:
        top = cluster.directory
        for number in range(SMALL_FILES):
            write(top / f"in/{number}", 2_000)
        ours = rerun(cluster, adds_up_to(2_000 * SMALL_FILES), "--cache", "--files", "in/*", "--leaf", 'wc -c < "$1"', times=5)
        # Snakemake would need many minutes to make the outputs. Without its records of them, it only has less to check.
        (top / "out").mkdir()
        for number in range(SMALL_FILES):
            (top / f"out/{number}").write_text("2000\n")
        (top / "Snakefile").write_text(WORKFLOW)

        def snakemake() -> None:
            done = subprocess.run([SNAKEMAKE, "--cores", "1"], cwd=top, env=cluster.client().environment, capture_output=True, text=True,
                                  timeout=FIRST_RUN_SECONDS, check=True)
            if "Nothing to be done" not in done.stdout + done.stderr:
                raise Failure(f"Snakemake had work to do: {done.stderr[-300:]}")

        cluster.kill(cluster.names, with_pods=True)
        snakemake()
        theirs = cost(snakemake, 3)
    yield from compare(("Coterie", "Snakemake"), ours, theirs, 0.2)


PARTS: dict[str, Part] = {"large-files": large_files, "large-input": large_input, "project": project, "many-files": many_files}


def main() -> int:
    options = parse_with_previous(parser_with_parts(__doc__, PARTS))
    if "many-files" in options.parts:
        subprocess.run([REPOSITORY / "scripts/test-python", "--install-only"], check=True, timeout=1800)
    cpu_seconds()
    return report({name: PARTS[name] for name in options.parts}, options.binaries, options.previous)
