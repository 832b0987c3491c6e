"""Measures what a short shard costs under the default rules, on one node. Needs root, and takes about three minutes.

Each figure is the difference between a long job and a short one, so it leaves out the job's start. The variants take turns in
each round, and a ratio is the median of the rounds' ratios.
"""

import contextlib
import statistics
import subprocess
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import like_ssh
from bench.costs import cpu_seconds
from bench.options import parse_with_previous
from bench.report import report
from bench.rows import Row
from cluster import REPOSITORY, Client, Cluster, Failure, new_parser
from engine_gates.common import await_no_pods

#: The shards of the short job. After them, a leaf has settled on how it finds a shard's changes.
FEW = 20
#: Each line prints 1. Beside it is the least rate, relative to the previous release's.
LINES = {"one program": ("seq 1", 0.95), "a pipe": ("seq 1 | cat", 0.65)}
#: Makes ten files in each folder.
MAKE_FILES = "mkdir -p project; cd project; seq {folders} | xargs mkdir; for n in $(seq 10); do seq -f %g/$n {folders}; done | xargs touch"


@dataclass(frozen=True)
class Size:
    rounds: int
    commands: int
    shards_with_files: int
    files: int


FULL = Size(rounds=3, commands=1_500, shards_with_files=1_000, files=5_000)
QUICK = Size(rounds=1, commands=100, shards_with_files=100, files=1_100)


@dataclass(frozen=True)
class Cost:
    seconds: float
    cpu_seconds: float


@contextlib.contextmanager
def node(programs: Path, *, is_like_ssh: bool = False) -> Iterator[Client]:
    with Cluster(programs, 1) as cluster:
        if is_like_ssh:
            like_ssh.turn_on(cluster)
        yield cluster.client()


def job_cost(client: Client, count: int, *options: str) -> Cost:
    used, began = cpu_seconds(), time.monotonic()
    output = client.run("scatter", f"--index={count}", *options, seconds=900)
    seconds = time.monotonic() - began
    if output != "1\n" * count:
        raise Failure(f"the job with {options} printed {output[:100]!r}")
    await_no_pods(client)
    return Cost(seconds, cpu_seconds() - used)


def shard_cost(client: Client, count: int, *options: str) -> Cost:
    # The first job fills the node's caches.
    job_cost(client, 1, *options)
    short, long = (job_cost(client, shards, *options) for shards in (FEW, FEW + count))
    return Cost((long.seconds - short.seconds) / count, (long.cpu_seconds - short.cpu_seconds) / count)


def median_row(title: str, samples: list[float], least: float | None = None, most: float | None = None) -> Row:
    return Row(title, statistics.median(samples), least=least, most=most, samples=samples)


def commands(programs: Path, previous: Path | None, size: Size) -> Iterator[Row]:
    builds = [programs, previous] if previous else [programs]
    rates: dict[tuple[int, str], list[float]] = {}
    for turn in range(size.rounds):
        for index, build in list(enumerate(builds))[::-1 if turn % 2 else 1]:
            with node(build) as client:
                for name, (line, _) in LINES.items():
                    rates.setdefault((index, name), []).append(1 / shard_cost(client, size.commands, "--parallel=4", "--leaf", line).seconds)
    for name, (_, least) in LINES.items():
        yield median_row(f"{name}, shards/s", rates[0, name])
        if previous:
            yield median_row(f"{name}, shards/s of the previous release", rates[1, name])
            ratios = [ours / theirs for ours, theirs in zip(rates[0, name], rates[1, name], strict=True)]
            yield median_row(f"{name}, rate / the previous release's", ratios, least=least)


def files(programs: Path, size: Size, *, is_like_ssh: bool) -> Iterator[Row]:
    variants = {"no": [], "shipped": ["--workdir", "project"], "set-up": ["--setup", MAKE_FILES.format(folders=size.files // 10)]}
    milliseconds: dict[str, list[float]] = {name: [] for name in variants}
    with node(programs, is_like_ssh=is_like_ssh) as client:
        for number in range(size.files):
            (path := client.directory / f"project/{number // 10}/{number % 10}").parent.mkdir(parents=True, exist_ok=True)
            path.touch()
        for turn in range(size.rounds):
            for name in list(variants)[::-1 if turn % 2 else 1]:
                cost = shard_cost(client, size.shards_with_files, "--parallel=1", "--leaf", "seq 1", *variants[name])
                milliseconds[name].append(1000 * cost.cpu_seconds)
    yield median_row("a shard without files, CPU ms", plain := milliseconds.pop("no"))
    for name, samples in milliseconds.items():
        ratios = [ours / without for ours, without in zip(samples, plain, strict=True)]
        yield median_row(f"a shard's CPU time with {size.files:,} {name} files / without", ratios, most=1.3)


def observed(programs: Path, size: Size) -> Iterator[Row]:
    """With --like-ssh, because a sandbox may not see the tests' Python."""
    lines = {"a short command": ("seq 1", size.commands, 1.5),
             "import scipy.stats": (f"{REPOSITORY}/.build/pytest/bin/python -c 'import scipy.stats; print(1)'", 10, 1.15)}
    with node(programs, is_like_ssh=True) as client:
        for name, (line, count, most) in lines.items():
            words, ratios = ("--parallel=1", "--leaf", line), []
            for _ in range(size.rounds):
                plain, cached = (job_cost(client, count, *words, *flags).cpu_seconds for flags in ((), ("--cache", "--refresh")))
                ratios.append(cached / plain)
            yield median_row(f"{name}, CPU time of a whole job with --cache / without", ratios, most=most)


def main() -> int:
    parser = new_parser(__doc__)
    parser.add_argument("--quick", action="store_true", help="small counts, to try the benchmark itself")
    options = parse_with_previous(parser)
    size = QUICK if options.quick else FULL
    subprocess.run([REPOSITORY / "scripts/test-python", "--install-only"], check=True, timeout=1800)
    cpu_seconds()
    return report({
        "short commands": lambda programs: commands(programs, options.previous, size),
        "files in the sandbox": lambda programs: files(programs, size, is_like_ssh=False),
        "files with --like-ssh": lambda programs: files(programs, size, is_like_ssh=True),
        "observed for the cache": lambda programs: observed(programs, size),
    }, options.binaries)
