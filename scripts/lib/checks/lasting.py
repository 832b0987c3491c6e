"""Checks on three hosts that a link, disk or clock which stays bad costs at most one node. Needs root.

Each case has a cluster of its own. The fault strikes h1, or its link to h2. A case prints how many seconds each kind of work
stood still at most; > means that it had not resumed. The calm cases strain all nodes, and compare with the previous release.
Exit codes: 0 all cases passed, 1 some did not, 2 wrong usage.
"""

from collections.abc import Callable
from functools import partial
from pathlib import Path

import releases
from checks import cases
from checks.lasting_calm import STRAINS, stays_calm
from checks.lasting_clock import wrong_clock
from checks.lasting_faults import FAULTS
from checks.lasting_snapshot import slow_snapshot
from checks.lasting_trial import ROLES, one_fault, small_packets_everywhere
from cluster import program_directory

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


def main() -> int:
    parser = cases.parser(__doc__, NAMES)
    parser.add_argument("--previous", type=program_directory, metavar="DIR",
                        help=f"the previous release's programs, for the calm cases (default: build {releases.PREVIOUS} once)")
    options = cases.parse(parser, NAMES)
    if case := options.case:
        print(CASES[case](options.binaries) if case in CASES else stays_calm(options.binaries, options.previous, CALM_CASES[case]))
        return 0
    if not options.previous and CALM_CASES.keys() & options.names:
        options.previous = releases.programs()
    return cases.run("lasting-faults", options, ["--previous", str(options.previous)] if options.previous else [], ALONE)
