"""Measures what it costs to check that each answer of a long-lived program belongs to its request. Needs root.

A standing service is one root and one leaf without a cluster, so that no proxy dilutes the cost. Workers and jobs have one node. With
--previous, both releases stand ready at once and take turns in each round. Prints a table on stderr and one JSON object on stdout.
"""

import argparse
import contextlib
import functools
import http.client
import shlex
import statistics
import time
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path

from bench.options import parse_with_previous
from bench.report import report
from bench.rows import Line, Row, rows_with_lines
from cluster import Client, Cluster, Failure, isolate, new_parser, until, workspace
from standing_pair import Service, standing_service


def python(prologue: str = "", lines: str = "sys.stdin") -> str:
    return "exec python3 -S -u -c " + shlex.quote(f"import queue, sys, threading, time\n{prologue}\nfor line in {lines}: sys.stdout.write(line)")


IDLE_THREADS = python("for _ in range(32): threading.Thread(target=threading.Event().wait, daemon=True).start()")
#: The command and the number of shards of each service.
SERVICES = {
    "cat": ("exec cat", 1),
    "cat, 64 shards": ("exec cat", 64),
    "a pipeline": ("cat | sed -u s/^//", 1),
    "Python": (python(), 1),
    "32 idle threads": (IDLE_THREADS, 1),
    "a sleeping thread": (python("threading.Thread(target=time.sleep, args=[9999], daemon=True).start()"), 1),
    "a reading thread": (python("q = queue.SimpleQueue()\nthreading.Thread(target=lambda: [*map(q.put, sys.stdin)], daemon=True).start()",
                                "iter(q.get, None)"), 1),
}
REQUEST_RATIO, RATE_RATIO = 1.5, 0.8


def compare(title: str, measures: Mapping[str, Callable[[], float]], rounds: int, least: float | None = None,
            most: float | None = None) -> Iterator[Row]:
    """Takes turns among the releases. The first round only warms up."""
    figures: dict[str, list[float]] = {f"{title}{release}": [] for release in measures}
    for _ in range(rounds + 1):
        for release, measure in measures.items():
            figures[f"{title}{release}"].append(measure())
    line = Line(f"{title} / previous", title, f"{title}, previous", least, most)
    return rows_with_lines({name: values[1:] for name, values in figures.items()}, [line])


def request_microseconds(connection: http.client.HTTPConnection, shards: int, requests: int) -> float:
    times = []
    for number in range(requests):
        line, began = f"request {number}\n".encode(), time.perf_counter()
        connection.request("POST", "/", line)
        body = connection.getresponse().read()
        times.append(time.perf_counter() - began)
        if body != line * shards:
            raise Failure(f"the service answered {body[:200]!r}")
    return 1e6 * statistics.median(times)


def connect(service: Service) -> contextlib.closing[http.client.HTTPConnection]:
    until("the service answers", lambda: service.ask("first")[0] == 200)
    return contextlib.closing(service.connect())


def services(releases: Mapping[str, Path], options: argparse.Namespace) -> Iterator[Row]:
    isolate()
    for name, (command, shards) in SERVICES.items():
        with workspace() as directory, contextlib.ExitStack() as stack:
            measures = {}
            for release, programs in releases.items():
                service = stack.enter_context(standing_service(Client(programs, directory), command, shards=shards))
                measures[release] = functools.partial(request_microseconds, stack.enter_context(connect(service)), shards, options.requests)
            yield from compare(f"{name}, µs", measures, options.rounds, most=REQUEST_RATIO)


def worker_rate(client: Client, command: str, count: int) -> float:
    client.run("queue", "put", "bench", "--lines", stdin="job\n" * count)
    began = time.perf_counter()
    client.run("work", "bench", "--until-empty", "--stream", "lines", "--concurrency", "4", "--", command)
    return count / (time.perf_counter() - began)


def job_seconds(client: Client, count: int) -> float:
    (client.directory / "lines").write_text(lines := "".join(f"{number}\n" for number in range(count)))
    began = time.perf_counter()
    if client.run("scatter", "--stream-leaf", "--leaf", "cat", "--input", "lines") != lines:
        raise Failure("the job's output differs from its input")
    return time.perf_counter() - began


def workers_and_jobs(releases: Mapping[str, Path], options: argparse.Namespace) -> Iterator[Row]:
    with contextlib.ExitStack() as stack:
        clients = {}
        for number, (release, programs) in enumerate(releases.items()):
            cluster = Cluster(programs, 1 + number)
            # Each cluster keeps only its last node, so that their ports differ.
            cluster.nodes = cluster.nodes[-1:]
            cluster.nodes[0].flags = ["--expect", "1"]
            clients[release] = stack.enter_context(cluster).client()

        def each(measure: Callable[[Client], float]) -> dict[str, Callable[[], float]]:
            return {release: functools.partial(measure, client) for release, client in clients.items()}

        rounds = (options.rounds + 1) // 2
        yield from compare("work --stream lines, jobs/s", each(lambda client: worker_rate(client, IDLE_THREADS, options.jobs)), rounds, RATE_RATIO)
        yield from compare("stream shards/s", each(lambda client: options.shards / job_seconds(client, options.shards)), rounds, RATE_RATIO)
        yield from compare("a job of 10 stream shards, ms", each(lambda client: 1000 * job_seconds(client, 10)), rounds)


def main() -> int:
    parser = new_parser(__doc__)
    parser.add_argument("--rounds", type=int, default=7, metavar="N", help="of services; half as many of workers and jobs (default: 7)")
    parser.add_argument("--requests", type=int, default=300, metavar="N", help="to a service in each round (default: 300)")
    parser.add_argument("--jobs", type=int, default=2000, metavar="N", help="for a worker in each round (default: 2000)")
    parser.add_argument("--shards", type=int, default=100_000, metavar="N", help="of a job (default: 100000)")
    options = parse_with_previous(parser)
    earlier = {", previous": options.previous} if options.previous else {}
    return report({"services": lambda programs: services(earlier | {"": programs}, options),
                   "workers and jobs": lambda programs: workers_and_jobs(earlier | {"": programs}, options)}, options.binaries)
