"""Bulk data from a desk over three hosts, beside GNU parallel over the same ssh. The hosts are namespaces with a real sshd."""

import gzip
import os
import shlex
import time
import zlib
from collections.abc import Callable, Iterator
from pathlib import Path

from access_log import write_log
from bench.costs import cpu_seconds
from bench.rows import Line
from cluster import Failure
from ssh_lab import install_programs, lab

BLOCK = 8 << 20
SSH = "ssh -o ControlPath=/tmp/ssh-%h"
TOOLS = {
    "alone": "sh -c",
    "parallel": f"parallel --pipe --keep-order --block {BLOCK} --ssh '{SSH}' --sshlogin 2/lab1,2/lab2,2/lab3",
    "coterie": f"coterie scatter --bytes {BLOCK} --leaf",
}


def total(output: bytes) -> int:
    return sum(map(int, output.split()))


#: The input, the command, and what must be equal in the outputs of all tools.
JOBS: dict[str, tuple[str, str, Callable[[bytes], int]]] = {
    "wc -l": ("log", "wc -l", total),
    "grep": ("log", 'grep " 500$" || [ $? = 1 ]', zlib.crc32),
    "cat": ("log", "cat", zlib.crc32),
    "gzip": ("log", "gzip", lambda output: zlib.crc32(gzip.decompress(output))),
    "wc -l, random": ("random", "wc -l", total),
    "grep, random": ("random", 'LC_ALL=C grep -a "5$" || [ $? = 1 ]', zlib.crc32),
    "cat, random": ("random", "cat", zlib.crc32),
}
LINES = [Line(f"hosts, {job}, time / parallel over ssh", f"hosts coterie {job} s", f"hosts parallel {job} s", most=1) for job in JOBS]


def measure(programs: Path, size: int, rounds: int) -> Iterator[tuple[str, float]]:
    with lab(dict.fromkeys(["desk", "lab1", "lab2", "lab3"]), algorithms="") as (home, (desk, *_)):
        install_programs(programs, home)
        # Its greeting would end up in the output of parallel.
        (home / "ada/.bashrc").unlink()
        write_log(home / "ada/log", size)
        (home / "ada/random").write_bytes(os.urandom(size))
        desk.run("coterie up --detach --hosts lab1,lab2,lab3 && coterie scatter --index 6 --parallel 6 --leaf true")
        desk.run(f"sync log random; for host in lab1 lab2 lab3; do {SSH} -MNf $host &>/dev/null; done; echo | {TOOLS['parallel']} cat")
        # Each job starts one byte later, so that Coterie cannot reuse an earlier upload.
        for offset, job in enumerate(list(JOBS) * rounds):
            source, leaf, summary = JOBS[job]
            results = {}
            for tool in list(TOOLS)[::-1 if offset % 2 else 1]:
                used, moved, began = cpu_seconds(), sum(desk.traffic()), time.monotonic()
                desk.run(f"{{ head -c {offset} >/dev/null; {TOOLS[tool]} {shlex.quote(leaf)}; }} <{source} >result")
                yield f"hosts {tool} {job} s", time.monotonic() - began
                yield f"hosts {tool} {job} CPU s/GB", (cpu_seconds() - used) / size * 1e9
                if tool == "coterie":
                    yield f"hosts {tool} {job} desk's link / input", (sum(desk.traffic()) - moved) / size
                results[tool] = summary((home / "ada/result").read_bytes())
                (home / "ada/result").unlink()
            if len(set(results.values())) != 1:
                raise Failure(f"{job}: the results differ: {results}")
        desk.run("coterie down --delete-data")
