"""Measures small pieces of work on three hosts, as they are and with links of 1 ms and syncs that take 5 ms longer. Needs root.

The hosts are network namespaces, and the client runs on a follower's. Jobs use the default scheduling and are kept. Every output is
checked, and each figure is the median of its runs. Prints a table on stderr and one JSON object on stdout.
"""

import argparse
import contextlib
import functools
import json
import signal
import statistics
import subprocess
from collections.abc import Iterator
from pathlib import Path

import hosts
from bench.options import parse_with_previous, python_client
from bench.report import report
from bench.rows import Row, rows_of
from cluster import REPOSITORY, TIMEOUT, Client, Cluster, Failure, Node, install_packages, new_parser, stop, workspace
from engine_gates.common import await_no_pods, timed

ROUND_TRIP_MICROSECONDS = 1_000
SYNC_MICROSECONDS = 5_000
#: A round trip crosses the links of two hosts, each in both directions.
LINK_CROSSINGS = 4
CLIENT = REPOSITORY / "clients/python"
ENVIRONMENT = REPOSITORY / ".build/bench-client"

SOURCE = "coterie scatter --grid n=1..8 --leaf 'seq $n >$COTERIE_OUT/$n'"
DOUBLE = """--leaf 'cat "$1" "$1" >"$COTERIE_OUT/${1##*/}"'"""
COUNT = """--leaf 'wc -l <"$1"'"""
DOUBLED = "".join(f"{2 * number}\n" for number in range(1, 9))
#: Title, command and output.
JOBS = [
    ("a job of one shard", "coterie scatter --index 1 --leaf 'echo $COTERIE_SHARD'", "0\n"),
    ("a job of 64 shards", "coterie scatter --index 64 --leaf 'echo $COTERIE_SHARD'", "".join(f"{number}\n" for number in range(64))),
    ("a chain of three jobs", f"""first=$({SOURCE} --detach) && second=$(coterie scatter --detach --from $first --files '*' {DOUBLE}) &&
                                  coterie scatter --from $second --files '*' {COUNT}""", DOUBLED),
    ("the same through --out", f"""rm -rf first second && {SOURCE} --out first && coterie scatter --files 'first/*' {DOUBLE} --out second &&
                                   coterie scatter --files 'second/*' {COUNT}""", DOUBLED),
]
CALLS = """
import statistics, sys, time, coterie
with coterie.Executor(1) as pool:
    times = []
    for number in range(int(sys.argv[1])):
        began = time.perf_counter()
        assert pool.submit(abs, -number).result() == number
        times.append(time.perf_counter() - began)
print(1000 * statistics.median(times))
"""


def compile_tools(directory: Path) -> None:
    for output, source, flags in (("delay_line", "delay_line.c", []), ("bsload", "queues/bsload.c", []),
                                  ("slow_syncs.so", "slow_syncs.c", ["-shared", "-fPIC", f"-DSYNC_MICROSECONDS={SYNC_MICROSECONDS}"])):
        subprocess.run(["cc", "-O2", "-Wall", *flags, "-o", directory / output, REPOSITORY / "Benchmarks" / source], check=True, timeout=TIMEOUT)


@contextlib.contextmanager
def delayed_link(cluster: Cluster, name: str, tools: Path) -> Iterator[None]:
    """Puts a delay line between a host's port and the bridge. The host stays cut off afterwards."""
    near, far, joint = f"near-{name}", f"far-{name}", f"joint-{name}"
    command = cluster.inside("switch", str(tools / "delay_line"), str(ROUND_TRIP_MICROSECONDS // LINK_CROSSINGS), near, far)
    with subprocess.Popen(command, stdout=subprocess.PIPE) as line:
        try:
            if not line.stdout or not line.stdout.readline():
                raise Failure(f"the delay line of {name} did not start")
            link = ["ip", "-n", cluster.network.switch, "link"]
            hosts.run([*link, "add", joint, "up", "type", "bridge"])
            for device, bridge in ((far, "bridge"), (near, joint), (f"port-{name}", joint)):
                hosts.run([*link, "set", device, "master", bridge, "up"])
            yield
        finally:
            stop(line, signal.SIGTERM)


def job_milliseconds(client: Client, command: str, expected: str) -> float:
    elapsed = timed(client, command, expected)
    await_no_pods(client)
    return 1000 * elapsed


def call_milliseconds(node: Node, client: Path, calls: int) -> float:
    environment = {"HOME": str(node.cluster.directory), "PYTHONPATH": str(client), "PATH": "/usr/bin:/bin",
                   "COTERIE_URL": f"http://127.0.0.1:{node.http_port}", "COTERIE_KEY_FILE": str(node.cluster.key)}
    command = node.inside(str(ENVIRONMENT / "bin/python"), "-c", CALLS, str(calls))
    with workspace() as project:
        return float(subprocess.check_output(command, env=environment, cwd=project, timeout=TIMEOUT))


def cycle_milliseconds(node: Node, tools: Path) -> float:
    command = node.inside(str(tools / "bsload"), "-a", node.queue, "-m", "cycle", "-c", "1", "-t", "2")
    return 1000 / float(json.loads(subprocess.check_output(command, timeout=TIMEOUT))["deleted_per_s"])


def measure(programs: Path, tools: Path, options: argparse.Namespace, *, is_delayed: bool) -> Iterator[Row]:
    cluster = Cluster(programs, hosts=True, http=True)
    for node in cluster.nodes if is_delayed else ():
        node.environment["LD_PRELOAD"] = str(tools / "slow_syncs.so")
    # The links outlive the agents, which need them for an orderly stop.
    with contextlib.ExitStack() as links, cluster:
        for name in cluster.names if is_delayed else ():
            links.enter_context(delayed_link(cluster, name, tools))
        cluster.await_agreement()
        node = cluster[cluster.others(cluster.leader())[0]]
        client = Client(programs, cluster.directory, node.address, node.inside())
        # The first pods of a node start slowly.
        job_milliseconds(client, *JOBS[1][1:])
        figures = {title: statistics.median(job_milliseconds(client, command, output) for _ in range(options.runs)) for title, command, output in JOBS}
        figures["a queue cycle"] = cycle_milliseconds(node, tools)
        figures["a Python call"] = call_milliseconds(node, python_client(programs, options), 20 * options.runs)
        return rows_of({f"{title}, ms": value for title, value in figures.items()})


def main() -> int:
    parser = new_parser(__doc__)
    parser.add_argument("--runs", type=int, default=9, metavar="N", help="of each job (default 9)")
    options = parse_with_previous(parser)
    if options.runs < 1:
        parser.error("--runs must be at least 1")
    install_packages("bench-latency")
    subprocess.run([REPOSITORY / "scripts/lib/install-tools", ENVIRONMENT, *(CLIENT / "pinned.txt").read_text().split()], check=True, timeout=TIMEOUT)
    with workspace() as tools:
        compile_tools(tools)
        parts = {name: functools.partial(measure, tools=tools, options=options, is_delayed=name == "delayed") for name in ("plain", "delayed")}
        return report(parts, options.binaries, options.previous)
