"""Measures the Python executor on three nodes beside Dask distributed, Ray and ProcessPoolExecutor, and its joblib backend beside Dask's and
loky, with 4 workers for each. Needs root.

Every system is started and warmed up before the clock runs, and every result is checked. Each measurement is the median of interleaved
rounds. Prints a table on stderr and one JSON object on stdout.
"""

import argparse
import json
import os
import statistics
import subprocess
import sys
import tempfile

from bench.jobs import COMMAND_TIMEOUT, RAY_ENVIRONMENT, RAY_VERSION, SLOTS, install
from cluster import REPOSITORY, Cluster, new_parser, until

DASK_VERSION = "2026.11.0"
SEARCH_PACKAGES = ["joblib==1.6.0", "numpy==2.4.6", "scikit-learn==1.9.1", "scipy==1.17.1"]
ENVIRONMENT = REPOSITORY / ".build/bench-python"
CLIENT = REPOSITORY / "clients/python"

#: Title, our measurement, the other's, and the goal for their ratio.
LINES = [
    ("map, calls per second / Dask", "coterie map/s", "dask map/s", ""),
    ("map / Dask, batched", "coterie map/s", "dask batched/s", "at least 2"),
    ("map / the same, batched", "coterie map/s", "coterie batched/s", ""),
    ("map / Ray", "coterie map/s", "ray map/s", ""),
    ("map / Ray, batched", "coterie map/s", "ray batched/s", "at least 0.25"),
    ("map / ProcessPoolExecutor", "coterie map/s", "processes map/s", ""),
    ("map / ProcessPoolExecutor, batched", "coterie map/s", "processes batched/s", ""),
    ("one call, ms / Dask", "coterie call ms", "dask call ms", "at most 0.6"),
    ("one call / Ray", "coterie call ms", "ray call ms", "at most 1"),
    ("one call / ProcessPoolExecutor", "coterie call ms", "processes call ms", ""),
    ("GridSearchCV of 200 fits, s / Dask", "coterie search s", "dask search s", "at most 1"),
    ("GridSearchCV / loky", "coterie search s", "loky search s", "at most 1.1"),
]


def measure(module: str, system: str, sizes: list[int], cluster: Cluster) -> dict[str, float]:
    python = (RAY_ENVIRONMENT if system == "ray" else ENVIRONMENT) / "bin/python"
    # Ray's socket paths must be short.
    with tempfile.TemporaryDirectory(prefix="bench", dir="/tmp") as home:
        environment = {"PATH": os.defpath, "HOME": home, "PYTHONPATH": f"{CLIENT}/src:{REPOSITORY}/scripts/lib"}
        environment |= {"COTERIE_URL": f"http://127.0.0.1:{cluster.nodes[0].http_port}", "COTERIE_KEY_FILE": str(cluster.key)}
        command = [str(python), "-m", f"bench.{module}", system, *map(str, (SLOTS, *sizes))]
        output = subprocess.check_output(command, env=environment, cwd=home, text=True, timeout=COMMAND_TIMEOUT)
    return {f"{system} {name}": value for name, value in json.loads(output.splitlines()[-1]).items()}


def print_table(medians: dict[str, float]) -> None:
    print(f"\n{'':38}{'ours':>11}{'other':>13}{'ratio':>8}  goal", file=sys.stderr)
    for title, ours, other, goal in LINES:
        if other in medians:
            ratio = medians[ours] / medians[other]
            if goal:
                is_met = ratio >= float(goal.split()[-1]) if "least" in goal else ratio <= float(goal.split()[-1])
                goal += ", met" if is_met else ", missed"
            print(f"{title:38}{medians[ours]:11,.1f}{medians[other]:13,.1f}{ratio:8.2f}  {goal}".rstrip(), file=sys.stderr)


def run(options: argparse.Namespace) -> None:
    load, rounds = os.getloadavg()[0], 1 if options.quick else 3
    measurements: dict[str, list[float]] = {}
    calls, fits = ([500, 20], [10]) if options.quick else ([10_000, 200], [200])
    cases = [("python_calls", system, calls) for system in ["coterie", "dask", "processes"] + ["ray"] * options.ray]
    cases += [("python_search", system, fits) for system in ("coterie", "dask", "loky")]
    with Cluster(options.binaries, http=True) as cluster:
        for number in range(rounds):
            print(f"round {number + 1} of {rounds}", file=sys.stderr)
            for module, system, sizes in cases:
                for name, value in measure(module, system, sizes, cluster).items():
                    measurements.setdefault(name, []).append(value)
                    print(f"  {name}: {value:,.2f}", file=sys.stderr)
                until("the executor's pods are gone", lambda: not cluster.client().json("get", "pods")["items"])
    medians = {name: statistics.median(values) for name, values in measurements.items()}
    print_table(medians)
    print(json.dumps({"cores": os.cpu_count(), "loadBefore": load, "dask": DASK_VERSION, "ray": RAY_VERSION if options.ray else None,
                      "medians": medians, "rounds": measurements}))


def main() -> None:
    parser = new_parser(__doc__)
    parser.add_argument("--quick", action="store_true", help="one round with tiny sizes, to try the script")
    parser.add_argument("--ray", action="store_true", help="also measure Ray, which is installed under .build")
    options = parser.parse_args()
    packages = [*(CLIENT / "pinned.txt").read_text().split(), f"distributed=={DASK_VERSION}", *SEARCH_PACKAGES]
    try:
        subprocess.run([REPOSITORY / "scripts/lib/install-tools", ENVIRONMENT, *packages], check=True, timeout=COMMAND_TIMEOUT)
        if options.ray:
            install("ray", RAY_VERSION, RAY_ENVIRONMENT)
    except subprocess.SubprocessError as error:
        sys.exit(f"cannot install the peers, which needs the network once: {error}")
    run(options)
