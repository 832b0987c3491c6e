"""Checks on three hosts that a link, disk or clock which stays bad costs at most one node. Needs root.

Each case has a cluster of its own. The fault strikes h1, or its link to h2. A case prints how many seconds each kind of work
stood still at most; > means that it had not resumed. The calm cases strain all nodes, and compare with the previous release.
Exit codes: 0 all cases passed, 1 some did not, 2 wrong usage.
"""

import argparse
import fnmatch
import shutil
import tempfile
import textwrap
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import releases
from checks.lasting_calm import STRAINS, stays_calm
from checks.lasting_clock import wrong_clock
from checks.lasting_cluster import EVIDENCE_VARIABLE
from checks.lasting_faults import FAULTS
from checks.lasting_snapshot import slow_snapshot
from checks.lasting_trial import ROLES, one_fault, small_packets_everywhere
from checks.steps import PASSED, run_step
from cluster import REPOSITORY, deferred_interrupt, install_packages, new_parser, program_directory, require_root

CASES: dict[str, Callable[[Path], str]] = {
    **{f"{name}-{role}": partial(one_fault, fault=fault, role=role) for name, fault in FAULTS.items() for role in ROLES},
    "large-packets-everywhere": small_packets_everywhere,
    "clock-ahead": partial(wrong_clock, hours=5),
    "clock-behind": partial(wrong_clock, hours=-5),
    "snapshot": slow_snapshot,
}
CALM_CASES = {f"calm-{name}": strain for name, strain in STRAINS.items()}
NAMES = [*CASES, *CALM_CASES]
#: It would strain the other cases too.
ALONE = "calm-busy-cores"
CASE_MINUTES = 15


def passes(name: str, options: argparse.Namespace, interrupts: set[int]) -> bool:
    """Runs a case in a process of its own, since a cluster changes the namespaces of its process."""
    if interrupts:
        return False
    evidence = Path(tempfile.mkdtemp(prefix=f"coterie-{name}-", dir="/var/tmp"))
    words = ["env", f"{EVIDENCE_VARIABLE}={evidence}", str(REPOSITORY / "scripts/check"), "lasting-faults", "--case", name,
             "--binaries", str(options.binaries), *(["--previous", str(options.previous)] if options.previous else [])]
    result = run_step(words, CASE_MINUTES, evidence / "output", interrupts)
    output = (evidence / "output").read_text(errors="replace").strip()
    line = output.rpartition("\n")[2]
    if result == PASSED:
        shutil.rmtree(evidence)
    else:
        line = f"{line if line.startswith('FAILED') else f'{result}: {line}'}; see {evidence}"
    print(f"{name:25}{line}\n", end="", flush=True)
    return result == PASSED


def main() -> int:
    parser = new_parser(__doc__, epilog=textwrap.fill(f"cases: {', '.join(NAMES)}", 120, break_on_hyphens=False))
    parser.add_argument("--only", nargs="+", action="extend", default=[], metavar="CASE", help="cases, or patterns such as '*-leader' (default: all)")
    parser.add_argument("--jobs", type=int, default=4, metavar="N", help="how many cases run at once (default: 4)")
    parser.add_argument("--previous", type=program_directory, metavar="DIR",
                        help=f"the previous release's programs, for the calm cases (default: build {releases.PREVIOUS} once)")
    parser.add_argument("--case", choices=NAMES, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.jobs < 1:
        parser.error("--jobs must be at least 1")
    if unknown := [pattern for pattern in options.only if not fnmatch.filter(NAMES, pattern)]:
        parser.error(f"unknown case {unknown[0]}; --help lists them")
    require_root()
    if case := options.case:
        print(CASES[case](options.binaries) if case in CASES else stays_calm(options.binaries, options.previous, CALM_CASES[case]))
        return 0
    names = [name for name in NAMES if any(fnmatch.fnmatch(name, pattern) for pattern in options.only or ["*"])]
    install_packages("chaos")
    if not options.previous and CALM_CASES.keys() & names:
        options.previous = releases.programs(releases.PREVIOUS)
    with deferred_interrupt() as interrupts, ThreadPoolExecutor(options.jobs) as pool:
        run = partial(passes, options=options, interrupts=interrupts)
        results = list(pool.map(run, [name for name in names if name != ALONE]))
        if ALONE in names:
            results.append(run(ALONE))
    print(f"{sum(results)} of {len(results)} cases passed")
    return 0 if all(results) else 1
