"""Times each feature through each interface, on a small and a large input, beside the tool that a user would pick instead. Needs root.

The sides of a row take turns, and their outputs must agree. CPU time is that of all processes of a side, until they are quiet again,
less their idle rate. Tables go to standard error, and one JSON object to standard output.
"""

import argparse
import contextlib
import dataclasses
import fnmatch
import json
import os
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

from bench.options import parse_with_previous
from bench.wide import files, helpers, interfaces, links, links_python, notebook, pods, python, queues, reruns, shards, ssh, tables
from bench.wide.case import Case, Result, Side, measure
from bench.wide.desk import LARGE, SMALL, Desk
from bench.wide.meter import new_meter
from cluster import Failure, install_packages, isolate, new_parser, note, require_root

Area = Callable[[Desk], Iterator[Case]]
#: Each area gets a cluster of its own. The names of its rows begin with one of these words and a dot.
AREAS: dict[Area, list[str]] = {
    shards.cases: ["tiny", "shards", "records", "merge", "gather"],
    shards.free_cores: ["free"],
    files.cases: ["files", "out", "inplace", "chain"],
    reruns.cases: ["cache", "dryrun", "workdir"],
    interfaces.cases: ["manifest", "http", "swift", "standing"],
    python.cases: ["py"],
    queues.cases: ["queue", "lock"],
    pods.cases: ["pod", "image", "admin"],
    helpers.cases: ["sidecar", "adapter", "ambassador"],
    ssh.cases: ["ssh", "up"],
    links.cases: ["links"],
    links_python.cases: ["shared"],
}


def parse() -> argparse.Namespace:
    parser = new_parser(__doc__, epilog="groups of rows: " + ", ".join(word for words in AREAS.values() for word in words))
    parser.add_argument("--only", action="append", metavar="ROW", help="a row, a group or a pattern, such as links.cat, links or 'links.gr*'; may be repeated")
    parser.add_argument("--size", choices=[SMALL, LARGE], help="only this input (default: both)")
    parser.add_argument("--rounds", type=int, metavar="N", help="default: up to five, as long as a row has taken less than two seconds")
    parser.add_argument("--quick", action="store_true", help="the small input, and one round")
    parser.add_argument("--no-peers", action="store_true", help="measure only Coterie")
    parser.add_argument("--against", type=Path, metavar="FILE", help="list the rows that are over 10 %% slower than in this output of an earlier run")
    group = parser.add_argument_group("links")
    group.add_argument("--details", action="store_true", help="print the bytes into and out of each host, for each byte of input")
    group.add_argument("--megabits", type=int, metavar="N", help=f"the rate of each link (default: {links.MEGABITS}, and {links.LOG_MEGABITS} for logs)")
    group.add_argument("--megabytes", type=int, metavar="N", help="the size of the input")
    group.add_argument("--log", type=Path, default=links.REAL_LOG, metavar="FILE", help="the log of links.grep (default: %(default)s)")
    group.add_argument("--pattern", default="FAIL", help="what links.grep looks for (default: %(default)s)")
    options = parse_with_previous(parser)
    options.only = [pattern if "." in pattern else pattern + ".*" for pattern in options.only or ["*"]]
    if options.quick:
        options.size, options.rounds = options.size or SMALL, options.rounds or 1
    return options


def run_area(area: Area, programs: Path, options: argparse.Namespace, size: str, errors: dict[str, str]) -> Iterator[Result]:
    @contextlib.contextmanager
    def recording_failure(name: str) -> Iterator[None]:
        try:
            yield
        except (Failure, subprocess.SubprocessError) as error:
            errors[f"{name}, {size}"] = str(error)
            note(f"{name:23}{size:6}FAILED: {error}")

    with recording_failure(AREAS[area][0]), new_meter() as ours, new_meter() as theirs, contextlib.ExitStack() as cleanup:
        desk = Desk(programs, options, size, ours, theirs, cleanup)
        for case in area(desk):
            if desk.wants(case.name):
                with recording_failure(case.name):
                    result = measure(desk, case)
                    note("\n".join(tables.lines(result, details=options.details)))
                    yield result


def read_results(path: Path) -> list[Result]:
    return [Result(**row | {"ours": Side(**row["ours"]), "peers": [Side(**peer) for peer in row["peers"]]}) for row in json.loads(path.read_text())["rows"]]


def main() -> int:
    options = parse()
    earlier = read_results(options.against) if options.against else []
    require_root()
    install_packages("bench-wide")
    areas = [area for area, words in AREAS.items() if any(fnmatch.filter(words, pattern.partition(".")[0]) for pattern in options.only)]
    if not {python.cases, queues.cases, links_python.cases}.isdisjoint(areas):
        notebook.install()
    isolate()
    load, results, errors = os.getloadavg()[0], list[Result](), dict[str, str]()
    note(tables.HEADER)
    for area in areas:
        for size in [options.size] if options.size else [SMALL, LARGE]:
            # The builds take turns for each area, because a machine's speed drifts. The previous one may lack what a row needs.
            if options.previous:
                note("previous:")
                earlier += run_area(area, options.previous, argparse.Namespace(**vars(options) | {"no_peers": True}), size, {})
                note("this build:")
            results += run_area(area, options.binaries, options, size, errors)
    if not results and not errors:
        raise Failure(f"no row matches {', '.join(options.only)}", 2)
    note("\n".join(tables.ranking(results)))
    if earlier:
        note("\nOver 10 % slower than the earlier build, which stands in the peer's columns:\n" + ("\n".join(tables.slower(results, earlier)) or "none"))
    print(json.dumps({"cores": os.cpu_count(), "loadBefore": load, "rows": [dataclasses.asdict(result) for result in results],
                      "earlier": [dataclasses.asdict(result) for result in earlier], "errors": errors}))
    return 1 if errors else 0
