"""Measures what input near and far above each limit costs the client and the node together. Needs root.

The client has 1 GiB of data and 20 s of CPU time. Times are CPU times, and include making the input.
"""

import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

from bench.costs import cpu_seconds
from bench.options import parse_with_previous
from bench.report import report
from bench.rows import Limit, Row
from cluster import REPOSITORY, Cluster, new_parser
from limit_cases import CASES, LIMITS, User

#: A time below this is mostly the start of a program and the steps of the clock.
FLOOR_SECONDS = 0.05


def measure(programs: Path, chosen: list[str]) -> Iterator[Row]:
    for name in chosen:
        with Cluster(programs, 1, http=True) as cluster:
            user = User(cluster, "prlimit", f"--data={1 << 30}", "--cpu=20")
            case, maximum = CASES[name], LIMITS[name].maximum
            seconds, refusals = [], []
            for size in (maximum // 10, maximum - case.slack, case.most or 10 * maximum):
                before = cpu_seconds() + time.process_time()
                refusals.append(case.trial(user, size))
                seconds.append(cpu_seconds() + time.process_time() - before)
        yield Row(f"{name}: at the limit / at a tenth", seconds[1] / max(seconds[0], FLOOR_SECONDS), most=12)
        yield Row(f"{name}: refusing far more, s", seconds[2], most=1)
        if refusals[0] or refusals[1] or not refusals[2]:
            yield Limit(f"{name}: wrong answers", 1, most=0)


def main() -> int:
    parser = new_parser(__doc__)
    parser.add_argument("limits", nargs="*", default=list(CASES), metavar="LIMIT", help="names from codegen/limits.py; default: all")
    options = parse_with_previous(parser)
    if unknown := set(options.limits) - set(CASES):
        parser.error(f"no case for {', '.join(sorted(unknown))}")
    subprocess.run([REPOSITORY / "scripts/test-python", "--install-only"], check=True, timeout=1800)
    cpu_seconds()
    return report({"limits": lambda programs: measure(programs, options.limits)}, options.binaries, options.previous)
