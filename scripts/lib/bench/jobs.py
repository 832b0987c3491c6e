"""Measures scatter jobs on three nodes beside their peers, with 4 slots for each system. Needs root.

A job's time is that of the whole command, including the start of its pods. Every output is checked. Each figure is the median
of interleaved rounds. Prints a table on stderr and one JSON object on stdout.
"""

import argparse
import contextlib
import json
import os
import re
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from dataclasses import dataclass
from pathlib import Path
from typing import Self

from bench import jobs_hosts, jobs_standing
from bench.costs import cpu_seconds
from bench.options import parse_with_previous
from bench.report import report
from bench.rows import Line, Row, rows_with_lines
from cluster import REPOSITORY, Client, Cluster, Failure, install_packages, new_parser, until

SLOTS = 4
BLOCK = 8 << 20
LINE = 100
DEFAULT_COPIES = 2
COMMAND_TIMEOUT = 900
#: The end of a job's pods counts as its CPU time. Asking whether they are gone would add to it.
POD_EXIT_SECONDS = 0.1
RAY_VERSION = "2.61.0"
RAY_ENVIRONMENT = REPOSITORY / ".build" / f"ray-{RAY_VERSION}"
HYPERQUEUE_VERSION = "0.27.0"
HYPERQUEUE_ENVIRONMENT = REPOSITORY / ".build" / f"hyperqueue-{HYPERQUEUE_VERSION}"
HYPERQUEUE_EXPLANATION = """\
HyperQueue stores nothing here: its tasks discard their output, and it keeps no journal. Its worker is running, and its client is connected.
Coterie syncs the job's record on three nodes and every result on two, and its time includes the command line and the start of its pods."""


@dataclass(frozen=True)
class Size:
    rounds: int
    commands: int
    megabytes: int
    stream_shards: int
    ray_calls: int
    memory_shards: int
    files: int


FULL = Size(rounds=3, commands=4_000, megabytes=400, stream_shards=200_000, ray_calls=5_000, memory_shards=1_000_000, files=10_000)
QUICK = Size(rounds=1, commands=300, megabytes=32, stream_shards=5_000, ray_calls=300, memory_shards=10_000, files=200)


def install(package: str, version: str, environment: Path) -> None:
    if any(environment.glob(f"lib/*/site-packages/{package}-{version}.dist-info")):
        return
    try:
        subprocess.run([sys.executable, "-m", "venv", environment], check=True, timeout=COMMAND_TIMEOUT)
        subprocess.run([environment / "bin/pip", "install", "--quiet", "--only-binary", package, f"{package}=={version}"],
                       stdout=sys.stderr, check=True, timeout=COMMAND_TIMEOUT)
    except subprocess.SubprocessError as error:
        sys.exit(f"cannot install {package}, which needs the network once: {error}")


def numbers(count: int) -> str:
    return "".join(f"{number}\n" for number in range(count))


def find_root(job: str) -> Path | None:
    """The /proc directory of the job's root."""
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            words = (process / "cmdline").read_text(errors="replace").split("\0")
            if words[1:2] == ["root"] and any(word.endswith(job) for word in words):
                return process
    return None


class PeakMemory:
    """Samples the resident memory of the largest Coterie process among our descendants: client, agent, root or leaf."""

    def __init__(self) -> None:
        self.mebibytes = 0.0
        self.done = threading.Event()
        self.thread = threading.Thread(target=self.watch)

    def __enter__(self) -> Self:
        self.thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.done.set()
        self.thread.join()

    def watch(self) -> None:
        while not self.done.wait(0.1):
            pending = [str(os.getpid())]
            while pending:
                with contextlib.suppress(OSError, IndexError):
                    process = Path("/proc") / pending.pop()
                    pending += [pid for task in process.glob("task/*/children") for pid in task.read_text().split()]
                    if (status := (process / "status").read_text()).startswith("Name:\tcoterie"):
                        self.mebibytes = max(self.mebibytes, int(status.split("VmRSS:")[1].split()[0]) / 1024)


class Bench:
    def __init__(self, client: Client, size: Size, uses_ray: bool, uses_hyperqueue: bool) -> None:
        self.client, self.directory, self.size, self.uses_ray = client, client.directory, size, uses_ray
        self.uses_hyperqueue = uses_hyperqueue
        #: Of the last job.
        self.cpu_seconds = 0.0
        self.figures: dict[str, list[float]] = {}
        self.job = f"bench-{os.getpid()}"
        self.default_scatter = f"coterie scatter --name {self.job}"
        self.scatter = f"{self.default_scatter} --parallel {SLOTS}"

    def note(self, name: str, value: float) -> None:
        self.figures.setdefault(name, []).append(value)
        print(f"  {name}: {value:,.2f}", file=sys.stderr)

    def seconds(self, command: str, expected: str = "") -> float:
        """Afterwards the command's job is deleted, and its pods are gone before the next measurement."""
        used, began = cpu_seconds(), time.monotonic()
        done = subprocess.run(["bash", "-o", "pipefail", "-c", command], stdin=subprocess.DEVNULL, capture_output=True, text=True,
                              env=self.client.environment, cwd=self.directory, timeout=COMMAND_TIMEOUT, check=False)
        seconds = time.monotonic() - began
        if done.returncode != 0 or done.stdout != expected:
            raise Failure(f"{command} exited with {done.returncode} and printed {done.stdout[:100]!r}, "
                          f"expected {expected[:100]!r}: {done.stderr}")
        if command.startswith(self.default_scatter):
            time.sleep(POD_EXIT_SECONDS)
            self.cpu_seconds = cpu_seconds() - used
            self.client.run("gather", "delete", self.job)
            until("the job's pods are gone", lambda: not self.client.json("get", "pods")["items"])
        return seconds

    def commands_seconds(self, count: int) -> tuple[float, float]:
        """Ours, and that of xargs."""
        (self.directory / "arguments").write_text(numbers(count))
        return (self.seconds(f"{self.scatter} --args --leaf true <arguments"),
                self.seconds(f"xargs -P{SLOTS} -n1 sh -c true sh <arguments"))

    def hyperqueue_seconds(self, *counts: int) -> list[float]:
        """The time of one job for each number of commands."""
        with tempfile.TemporaryDirectory(dir=self.directory) as home:
            output = subprocess.check_output(
                [HYPERQUEUE_ENVIRONMENT / "bin/python", Path(__file__).with_name("jobs_hyperqueue.py"), home, *map(str, (SLOTS, *counts))],
                env={"PATH": self.client.environment["PATH"], "HOME": home}, cwd=home, text=True, timeout=COMMAND_TIMEOUT)
        return [float(seconds) for seconds in json.loads(output.splitlines()[-1])]

    def commands(self) -> None:
        ours, xargs = self.commands_seconds(self.size.commands)
        self.note("coterie shards/s", self.size.commands / ours)
        self.note("xargs commands/s", self.size.commands / xargs)
        self.note("coterie default shards/s", self.size.commands / self.seconds(f"{self.default_scatter} --args --leaf true <arguments"))
        if self.uses_hyperqueue:
            self.note("hyperqueue commands/s", self.size.commands / self.hyperqueue_seconds(self.size.commands)[0])

    def one_shot(self) -> None:
        for _ in range(self.size.rounds):
            ours, xargs = self.commands_seconds(64)
            self.note("coterie one-shot ms", 1000 * ours)
            self.note("coterie one-shot CPU ms", 1000 * self.cpu_seconds)
            self.note("xargs one-shot ms", 1000 * xargs)
            self.note("coterie one shard ms", 1000 * self.seconds(f"{self.default_scatter} --index 1 --leaf true"))
            if self.uses_hyperqueue:
                for name, seconds in zip(("one shard", "one-shot"), self.hyperqueue_seconds(1, 64), strict=True):
                    self.note(f"hyperqueue {name} ms", 1000 * seconds)

    def bulk(self) -> None:
        size = self.size.megabytes * 10**6
        if not (self.directory / "bulk").exists():
            # Random, because equal blocks would be stored only once.
            self.seconds(f"head -c {size} <(base64 -w {LINE - 1} /dev/urandom) >bulk && sync bulk")
        disk = self.size.megabytes / self.seconds(f"dd if=bulk of=synced bs={BLOCK} oflag=dsync status=none")
        self.note("disk MB/s", disk)
        # The nodes share one disk. It takes every copy of the input, and with `cat` also of the output.
        self.note("disk's limit wc -l MB/s", disk / DEFAULT_COPIES)
        self.note("disk's limit cat MB/s", disk / (2 * DEFAULT_COPIES))
        (self.directory / "synced").unlink()
        for leaf, total, expected in (("wc -l", "awk '{n += $1} END {print n}'", size // LINE), ("cat", "wc -c", size)):
            for name, command in (
                ("parallel", f"parallel --pipe --keep-order -j{SLOTS} --block {BLOCK}"),
                ("coterie 1 copy", f"{self.scatter} --bytes {BLOCK} --copies 1 --leaf"),
                ("coterie default", f"{self.scatter} --bytes {BLOCK} --leaf"),
            ):
                seconds = self.seconds(f"{command} '{leaf}' <bulk | {total}", f"{expected}\n")
                self.note(f"{name} {leaf} MB/s", self.size.megabytes / seconds)

    def messages(self) -> None:
        """The client's own CPU time for the same lines on each stream of the shards."""
        lines = "seq -f '[INFO] 2026-01-02 03:04:05 processed batch %g of the sample, 1024 records, ok' 1300"
        for name, descriptor in (("output", 1), ("errors", 2)):
            self.seconds(f'{self.scatter} --index {self.size.megabytes} --leaf "{lines} >&{descriptor}" &>/dev/null && times >times')
            user, system = (60 * int(minutes) + float(seconds)
                            for minutes, seconds in re.findall(r"(\d+)m([\d.]+)s", (self.directory / "times").read_text())[2:])
            self.note(f"client's CPU for {name} ms", 1000 * (user + system))

    def stream_seconds(self, count: int) -> float:
        (self.directory / "lines").write_text(lines := numbers(count))
        return self.seconds(f"{self.scatter} --stream-leaf --lines 1 --leaf cat <lines", lines)

    def stream(self) -> None:
        self.note("coterie stream shards/s", self.size.stream_shards / self.stream_seconds(self.size.stream_shards))
        if not self.uses_ray:
            return
        # Ray's socket paths must be short.
        with tempfile.TemporaryDirectory(prefix="ray", dir="/tmp") as home:
            output = subprocess.check_output(
                [RAY_ENVIRONMENT / "bin/python", Path(__file__).with_name("jobs_ray.py"), home,
                 *map(str, (SLOTS, self.size.ray_calls, self.size.stream_shards))],
                env={"PATH": self.client.environment["PATH"]}, text=True, timeout=COMMAND_TIMEOUT)
        for name, rate in json.loads(output.splitlines()[-1]).items():
            self.note(f"{name}/s", rate)

    def scaling(self) -> None:
        """The same jobs with a tenth and with all of their input."""
        for part, share in (("tenth", 1), ("all", 10)):
            size, files = self.size.megabytes * 10**6 // 2 * share, self.size.files // 10 * share
            self.seconds(f"head -c {size} <(base64 -w {LINE - 1} /dev/urandom) >long && sync long")
            folder = self.directory / "in"
            folder.mkdir()
            for number in range(files):
                (folder / str(number)).write_text(f"{number}\n")
            for name, command, expected in (
                ("bytes", f"--bytes {BLOCK} --leaf cat <long | wc -c", size),
                ("files", """--files 'in/*' --out out --leaf 'cp "$1" $COTERIE_OUT' && diff -r in out && ls out | wc -l""", files),
            ):
                with PeakMemory() as memory:
                    self.note(f"{name} {part} ms", 1000 * self.seconds(f"{self.scatter} {command}", f"{expected}\n"))
                self.note(f"{name} {part} MiB", memory.mebibytes)
            self.seconds("rm -r long in out")

    def standing(self) -> None:
        for name, value in jobs_standing.ours(self.client, SLOTS, self.size.ray_calls // 3):
            self.note(name, value)
        if self.uses_ray:
            for name, value in jobs_standing.ray(RAY_ENVIRONMENT, self.client.environment["PATH"], SLOTS, 10 * self.size.rounds):
                self.note(name, value)

    def memory(self) -> None:
        """The kernel keeps the peak of the memory; descriptors are sampled."""
        root, kibibytes, descriptors = None, 0, 0
        with ThreadPoolExecutor(1) as pool:
            job = pool.submit(self.stream_seconds, self.size.memory_shards)
            while not wait([job], timeout=0.02).done:
                if root := root or find_root(self.job):
                    with contextlib.suppress(OSError, IndexError):
                        descriptors = max(descriptors, len(os.listdir(root / "fd")))
                        kibibytes = int((root / "status").read_text().split("VmHWM:")[1].split()[0])
            self.note("memory job shards/s", self.size.memory_shards / job.result())
        if not kibibytes:
            raise Failure("the root's process was not found")
        self.note("root MiB", kibibytes / 1024)
        self.note("root descriptors", descriptors)


ROWS: dict[str, Callable[[Bench], None]] = {
    "commands": Bench.commands, "one-shot": Bench.one_shot, "bulk": Bench.bulk, "stream": Bench.stream, "memory": Bench.memory,
    "scaling": Bench.scaling, "standing": Bench.standing, "messages": Bench.messages,
}


def table_lines(size: Size) -> list[Line]:
    lines = [
        Line("sh -c true per second / xargs", "coterie shards/s", "xargs commands/s"),
        Line("the same, default scheduling / xargs", "coterie default shards/s", "xargs commands/s"),
        Line("64 shards, ms / xargs", "coterie one-shot ms", "xargs one-shot ms"),
        Line("sh -c true per second / HyperQueue", "coterie shards/s", "hyperqueue commands/s", least=2),
        Line("64 shards, ms / HyperQueue", "coterie one-shot ms", "hyperqueue one-shot ms"),
        Line("one shard, ms / HyperQueue", "coterie one shard ms", "hyperqueue one shard ms"),
    ]
    for leaf in ("wc -l", "cat"):
        lines += [Line(f"{leaf}, --copies 1, MB/s / parallel", f"coterie 1 copy {leaf} MB/s", f"parallel {leaf} MB/s"),
                  Line(f"{leaf}, default copies, MB/s / parallel", f"coterie default {leaf} MB/s", f"parallel {leaf} MB/s"),
                  Line(f"{leaf}, default copies, MB/s / disk's limit", f"coterie default {leaf} MB/s", f"disk's limit {leaf} MB/s")]
    lines += [
        *jobs_hosts.LINES,
        Line("client's CPU, standard error / output", "client's CPU for errors ms", "client's CPU for output ms", most=3),
        Line("stream shards / Ray tasks", "coterie stream shards/s", "ray tasks/s", least=20),
        Line("stream shards / Ray actors", "coterie stream shards/s", "ray actors/s"),
        Line("stream shards / Ray batched", "coterie stream shards/s", "ray batched/s"),
        Line("standing cat, µs / Ray sh tasks", "coterie standing cat µs", "ray standing sh tasks µs", most=0.1),
        *(Line(f"standing Python, µs / Ray {peer}", "coterie standing python µs", f"ray standing {peer} µs")
          for peer in ("no-op tasks", "actors", "batched")),
        Line(f"root's peak MiB, {size.memory_shards:,} shards", "root MiB", most=100),
        Line(f"root's descriptors, {size.memory_shards:,} shards", "root descriptors", most=200),
    ]
    for name, title in (("bytes", f"{size.megabytes * 5:,} MB"), ("files", f"{size.files:,} files")):
        lines += [Line(f"{title}, ms / a tenth", f"{name} all ms", f"{name} tenth ms", most=12),
                  Line(f"{title}, largest process, MiB / a tenth", f"{name} all MiB", f"{name} tenth MiB", most=1.5)]
    return lines


def measure(programs: Path, options: argparse.Namespace) -> Iterator[Row]:
    size = QUICK if options.quick else FULL
    cpu_seconds()
    with Cluster(programs) as cluster:
        bench = Bench(cluster.nodes[0].client, size, options.ray, options.hyperqueue)
        # The first pods of a node start slowly.
        bench.commands_seconds(4 * SLOTS)
        for number in range(size.rounds):
            print(f"round {number + 1} of {size.rounds}", file=sys.stderr)
            for name in options.only or ROWS:
                if name in ROWS and (name not in ("memory", "scaling") or number == size.rounds - 1):
                    ROWS[name](bench)
    if not options.only or "hosts" in options.only:
        for name, value in jobs_hosts.measure(programs, size.megabytes * 10**6 // 4, rounds=1 if options.quick else 5):
            bench.note(name, value)
    if any(name.startswith("hyperqueue") for name in bench.figures):
        print(HYPERQUEUE_EXPLANATION, file=sys.stderr)
    if "coterie standing cat µs" in bench.figures:
        print(jobs_standing.EXPLANATION, file=sys.stderr)
    return rows_with_lines(bench.figures, table_lines(size))


def main() -> int:
    parser = new_parser(__doc__)
    parser.add_argument("--quick", action="store_true", help="one round with tiny sizes, to try the script")
    parser.add_argument("--only", action="append", choices=[*ROWS, "hosts"], metavar="ROW", help=f"{', '.join(ROWS)}, hosts; may be repeated")
    parser.add_argument("--ray", action="store_true", help="compare stream leaves with Ray, which is installed under .build")
    parser.add_argument("--hyperqueue", action="store_true", help="compare short commands with HyperQueue, which is installed under .build")
    options = parse_with_previous(parser)
    install_packages("bench-jobs")
    if options.ray:
        install("ray", RAY_VERSION, RAY_ENVIRONMENT)
    if options.hyperqueue:
        install("hyperqueue", HYPERQUEUE_VERSION, HYPERQUEUE_ENVIRONMENT)
    return report({"jobs": lambda programs: measure(programs, options)}, options.binaries, options.previous,
                  ray=RAY_VERSION if options.ray else None, hyperqueue=HYPERQUEUE_VERSION if options.hyperqueue else None)
