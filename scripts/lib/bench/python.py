"""Measures the Python executor on three nodes beside Dask distributed, Ray and ProcessPoolExecutor, and its joblib backend beside Dask's and
loky, with 4 workers for each. Needs root.

Every system is started and warmed up before the clock runs, and every result is checked. Each measurement is the median of interleaved
rounds. Prints a table on stderr and one JSON object on stdout.
"""

import argparse
import json
import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

from bench.jobs import COMMAND_TIMEOUT, RAY_ENVIRONMENT, RAY_VERSION, SLOTS, install
from bench.options import parse_with_previous, python_client
from bench.report import report
from bench.rows import Line, Row, rows_with_lines
from cluster import REPOSITORY, Cluster, new_parser, until

DASK_VERSION = "2026.11.0"
SEARCH_PACKAGES = ["joblib==1.6.0", "numpy==2.4.6", "scikit-learn==1.9.1", "scipy==1.17.1"]
ENVIRONMENT = REPOSITORY / ".build/bench-python"
CLIENT = REPOSITORY / "clients/python"

LINES = [
    Line("map, calls per second / Dask", "coterie map/s", "dask map/s"),
    Line("map / Dask, batched", "coterie map/s", "dask batched/s", least=2),
    Line("map / the same, batched", "coterie map/s", "coterie batched/s"),
    Line("map / Ray", "coterie map/s", "ray map/s"),
    Line("map / Ray, batched", "coterie map/s", "ray batched/s", least=0.25),
    Line("map / ProcessPoolExecutor", "coterie map/s", "processes map/s"),
    Line("map / ProcessPoolExecutor, batched", "coterie map/s", "processes batched/s"),
    Line("one call, ms / Dask", "coterie call ms", "dask call ms", most=0.6),
    Line("one call / Ray", "coterie call ms", "ray call ms", most=1),
    Line("one call / ProcessPoolExecutor", "coterie call ms", "processes call ms"),
    Line("GridSearchCV of 200 fits, s / Dask", "coterie search s", "dask search s", most=1),
    Line("GridSearchCV / loky", "coterie search s", "loky search s", most=1.1),
]


def measure(module: str, system: str, sizes: list[int], cluster: Cluster, client: Path) -> dict[str, float]:
    python = (RAY_ENVIRONMENT if system == "ray" else ENVIRONMENT) / "bin/python"
    # Ray's socket paths must be short.
    with tempfile.TemporaryDirectory(prefix="bench", dir="/tmp") as home:
        environment = {"PATH": os.defpath, "HOME": home, "PYTHONPATH": f"{client}:{REPOSITORY}/scripts/lib"}
        environment |= {"COTERIE_URL": f"http://127.0.0.1:{cluster.nodes[0].http_port}", "COTERIE_KEY_FILE": str(cluster.key)}
        command = [str(python), "-m", f"bench.{module}", system, *map(str, (SLOTS, *sizes))]
        output = subprocess.check_output(command, env=environment, cwd=home, text=True, timeout=COMMAND_TIMEOUT)
    return {f"{system} {name}": value for name, value in json.loads(output.splitlines()[-1]).items()}


def run(programs: Path, options: argparse.Namespace) -> Iterator[Row]:
    client, rounds = python_client(programs, options), 1 if options.quick else 3
    measurements: dict[str, list[float]] = {}
    calls, fits = ([500, 20], [10]) if options.quick else ([10_000, 200], [200])
    cases = [("python_calls", system, calls) for system in ["coterie", "dask", "processes"] + ["ray"] * options.ray]
    cases += [("python_search", system, fits) for system in ("coterie", "dask", "loky")]
    with Cluster(programs, http=True) as cluster:
        for number in range(rounds):
            print(f"round {number + 1} of {rounds}", file=sys.stderr)
            for module, system, sizes in cases:
                for name, value in measure(module, system, sizes, cluster, client).items():
                    measurements.setdefault(name, []).append(value)
                    print(f"  {name}: {value:,.2f}", file=sys.stderr)
                until("the executor's pods are gone", lambda: not cluster.client().json("get", "pods")["items"])
    return rows_with_lines(measurements, LINES)


def main() -> int:
    parser = new_parser(__doc__)
    parser.add_argument("--quick", action="store_true", help="one round with tiny sizes, to try the script")
    parser.add_argument("--ray", action="store_true", help="also measure Ray, which is installed under .build")
    options = parse_with_previous(parser)
    packages = [*(CLIENT / "pinned.txt").read_text().split(), f"distributed=={DASK_VERSION}", *SEARCH_PACKAGES]
    try:
        subprocess.run([REPOSITORY / "scripts/lib/install-tools", ENVIRONMENT, *packages], check=True, timeout=COMMAND_TIMEOUT)
        if options.ray:
            install("ray", RAY_VERSION, RAY_ENVIRONMENT)
    except subprocess.SubprocessError as error:
        sys.exit(f"cannot install the peers, which needs the network once: {error}")
    return report({"python": lambda programs: run(programs, options)}, options.binaries, options.previous,
                  dask=DASK_VERSION, ray=RAY_VERSION if options.ray else None)
