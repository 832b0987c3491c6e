"""Runs the cases of a check side by side. Each has a process of its own, since a cluster changes the namespaces of its process."""

import argparse
import fnmatch
import shutil
import tempfile
import textwrap
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from checks.lasting_cluster import EVIDENCE_VARIABLE
from checks.steps import PASSED, run_step
from cluster import REPOSITORY, deferred_interrupt, install_packages, new_parser, require_root

CASE_MINUTES = 15


def parser(description: str | None, names: list[str]) -> argparse.ArgumentParser:
    made = new_parser(description, epilog=textwrap.fill(f"cases: {', '.join(names)}", 120, break_on_hyphens=False))
    made.add_argument("--only", nargs="+", action="extend", default=[], metavar="CASE", help="cases, or patterns such as 'cut-*' (default: all)")
    made.add_argument("--jobs", type=int, default=4, metavar="N", help="how many cases run at once (default: 4)")
    made.add_argument("--case", choices=names, help=argparse.SUPPRESS)
    return made


def parse(made: argparse.ArgumentParser, names: list[str]) -> argparse.Namespace:
    """The options, with the chosen cases as `names`."""
    options = made.parse_args()
    if options.jobs < 1:
        made.error("--jobs must be at least 1")
    if unknown := [pattern for pattern in options.only if not fnmatch.filter(names, pattern)]:
        made.error(f"unknown case {unknown[0]}; --help lists them")
    require_root()
    options.names = [name for name in names if any(fnmatch.fnmatch(name, pattern) for pattern in options.only or ["*"])]
    return options


def passes(name: str, words: list[str], interrupts: set[int]) -> bool:
    if interrupts:
        return False
    evidence = Path(tempfile.mkdtemp(prefix=f"coterie-{name}-", dir="/var/tmp"))
    result = run_step(["env", f"{EVIDENCE_VARIABLE}={evidence}", *words, "--case", name], CASE_MINUTES, evidence / "output", interrupts)
    output = (evidence / "output").read_text(errors="replace").strip()
    line = output.rpartition("\n")[2]
    if result == PASSED:
        shutil.rmtree(evidence)
    else:
        line = f"{line if line.startswith('FAILED') else f'{result}: {line}'}; see {evidence}"
    print(f"{name:25}{line}\n", end="", flush=True)
    return result == PASSED


def run(check: str, options: argparse.Namespace, flags: Sequence[str] = (), alone: str = "") -> int:
    """Returns the exit code. The case `alone` runs after all others."""
    install_packages("chaos")
    words = [str(REPOSITORY / "scripts/check"), check, "--binaries", str(options.binaries), *flags]
    with deferred_interrupt() as interrupts, ThreadPoolExecutor(options.jobs) as pool:
        run_case = partial(passes, words=words, interrupts=interrupts)
        results = list(pool.map(run_case, [name for name in options.names if name != alone]))
        if alone in options.names:
            results.append(run_case(alone))
    print(f"{sum(results)} of {len(results)} cases passed")
    return 0 if all(results) else 1
