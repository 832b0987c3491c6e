"""Measures what chains of jobs, reruns and kept jobs cost. Every output is checked. Needs root."""

import contextlib
import http.client
import json
import random
import resource
import statistics
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import hosts
from bench.costs import agent_seconds, peak_memory
from bench.distance import Relay
from bench.options import parse_with_previous, parser_with_parts
from bench.report import Part, report
from bench.rows import Row
from cluster import TIMEOUT, Client, Cluster, Failure, until
from engine_gates.common import expect

PARTITION = """awk -F, 'NR > 1 {f = ENVIRON["COTERIE_OUT"] "/" $2; if (!seen[f]++) system("mkdir " f); print $3 > (f "/" ENVIRON["COTERIE_SHARD"])}'"""


def agent_milliseconds(cluster: Cluster, action: Callable[[], object], times: int = 5) -> float:
    """The median of the agents' CPU time, each until the job's pods are gone."""
    costs = []
    for _ in range(times):
        before = agent_seconds(cluster)
        action()
        until("no pod is left", lambda: not any(list(hosts.pod_processes(node.data)) for node in cluster.nodes))
        costs.append(agent_seconds(cluster) - before)
    return 1000 * statistics.median(costs)


def new_row(programs: Path) -> Iterator[Row]:
    """one new row among 1,000 cached ones, after 2 jobs and after 200"""
    with Cluster(programs) as cluster:
        client, rows = cluster.client(), [f"{number}\n" for number in range(1_000)]

        def run() -> None:
            rows.append(f"{len(rows)}\n")
            expect("the rerun", client.run("scatter", "--cache", "--rows", "-", "--leaf", "echo $n", stdin="n\n" + "".join(rows)), "".join(rows))

        run()
        run()
        early = agent_milliseconds(cluster, run)
        while len(rows) < 1_200:
            run()
        late = agent_milliseconds(cluster, run)
    yield Row("agents' CPU ms for one new row after 2 jobs", early)
    yield Row("after 200 jobs", late)
    yield Row("after 200 / after 2", late / early, most=1.5)


def keep_jobs(cluster: Cluster, numbers: range) -> None:
    """A job that waits for its source has no pods, which makes this quick."""
    client, source = cluster.client(), f"source{numbers[0]}"
    headers = {"Authorization": "Bearer " + client.json("credential", "create", "--role", "operator")["key"]}
    client.run("scatter", "--detach", "--name", source, "--index", "1", "--on", "none=such", "--leaf", "true")
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", cluster.nodes[0].http_port, timeout=TIMEOUT)) as connection:
        def post(path: str, body: object) -> None:
            connection.request("POST", path, json.dumps(body), headers)
            response = connection.getresponse()
            answer = response.read()
            if response.status >= 300:
                raise Failure(f"{path} answered {response.status} {answer!r}")

        for number in numbers:
            post("/v1/gathers", {"name": f"j{number}", "leaf": "true", "index": 1, "open": True, "fileFrom": [source]})
            post(f"/v1/gathers/j{number}/cancel", {})
    client.run("gather", "cancel", source)


def kept_jobs(programs: Path) -> Iterator[Row]:
    """a small job beside 100 kept jobs, and beside 4,000"""
    costs, idle_seconds = [], 5
    with Cluster(programs, 1, http=True) as cluster:
        (cluster.directory / "note").write_text("shipped\n")

        def run() -> None:
            expect("the job", cluster.client().run("scatter", "--index", "1", "--file", "note", "--leaf", "cat note"), "shipped\n")

        for numbers in (range(100), range(100, 4_000)):
            keep_jobs(cluster, numbers)
            costs.append(agent_milliseconds(cluster, run, 9))
            yield Row(f"beside {numbers.stop:,} jobs: agent's CPU ms for a job", costs[-1])
            before = agent_seconds(cluster)
            time.sleep(idle_seconds)
            yield Row(f"beside {numbers.stop:,} jobs: % of a core when idle", 100 * (agent_seconds(cluster) - before) / idle_seconds)
    yield Row("a job beside 4,000 / beside 100", costs[1] / costs[0], most=1.5)


def sum_by_key(cluster: Cluster, count: int, keys: int) -> tuple[float, float]:
    """Groups rows in two stages and checks the sums. Returns the seconds, and the MiB of the largest process."""
    client, node, rng = cluster.client(), cluster.nodes[0], random.Random(count)
    rows = [(f"k{rng.randrange(keys)}", rng.randrange(100)) for _ in range(count)]
    (cluster.directory / "in.csv").write_text("id,key,value\n" + "".join(f"{n},{key},{value}\n" for n, (key, value) in enumerate(rows)))
    began, peaks = time.monotonic(), list[float]()
    parts = client.run("scatter", "--detach", "--csv", "--shards", "16", "--input", "in.csv", "--leaf", PARTITION).strip()
    with client.running("sums", "scatter", "--from", parts, "--files", "*/", "--leaf", "echo $1 $(awk '{s += $1} END {print s}' $1/*)") as sums:
        def sample() -> bool:
            peaks.extend(map(peak_memory, [sums.pid, node.process.pid, *(one["pid"] for one in hosts.pod_processes(node.data))]))
            return sums.poll() is not None

        until("the sums are printed", sample, 5 * TIMEOUT)
    seconds, totals = time.monotonic() - began, dict[str, int]()
    for key, value in rows:
        totals[key] = totals.get(key, 0) + value
    expect("the second stage", (cluster.directory / "sums.out").read_text(), "".join(f"{key} {total}\n" for key, total in sorted(totals.items())))
    return seconds, max(peaks)


def grouping(programs: Path) -> Iterator[Row]:
    """grouping by key, with ten times the rows and keys"""
    with Cluster(programs, 1) as cluster:
        small, large = sum_by_key(cluster, 50_000, 20), sum_by_key(cluster, 500_000, 200)
    for title, tenth, whole, goal in zip(("seconds", "largest process, MiB"), small, large, (12, 2), strict=True):
        yield Row(f"500,000 rows with 200 keys: {title}", whole)
        yield Row(f"{title} / a tenth", whole / tenth, most=goal)


def edited_project(programs: Path) -> Iterator[Row]:
    """one edit in a project of 20,000 files

    The edits change the file's size, which moves all that follows it in the archive.
    """
    rng = random.Random(1)
    with Cluster(programs, 1) as cluster:
        relay, project, sent = Relay(cluster.nodes[0].address), cluster.directory / "project", []
        client = Client(programs, cluster.directory, relay.address)
        paths = [project / f"d{number // 100}/f{number}" for number in range(20_000)]
        for path in paths:
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(rng.randbytes(rng.randrange(100, 1_000)).hex())

        def run(path: Path = paths[0]) -> None:
            before, leaf = relay.sent, f"cat {path.relative_to(project)}"
            expect(leaf, client.run("scatter", "--index", "1", "--workdir", "project", "--leaf", leaf), path.read_text())
            sent.append(relay.sent - before)

        def edit() -> None:
            (path := rng.choice(paths)).write_text(rng.randbytes(3_000).hex())
            run(path)

        costs = {}
        for title, action, times in (("at first", run, 1), ("unchanged", run, 5), ("after an edit", edit, 5)):
            costs[title] = agent_milliseconds(cluster, action, times)
            yield Row(f"{title}: agent's CPU ms", costs[title])
            yield Row(f"{title}: kB sent", max(sent[-times:]) / 1_000)
    yield Row("agent's CPU after an edit / unchanged", costs["after an edit"] / costs["unchanged"], most=1.5)


def round_trips(programs: Path) -> Iterator[Row]:
    """how much longer a small job takes if each round trip does"""
    # A client that waits 300 ms for a ping would look for another node.
    near, far = 0.1, 0.28
    with Cluster(programs, 1) as cluster:
        relay = Relay(cluster.nodes[0].address)
        client, lines = Client(programs, cluster.directory, relay.address), "".join(f"{number}\n" for number in range(8))

        def seconds(round_trip: float, flags: list[str]) -> float:
            relay.round_trip, began = round_trip, time.monotonic()
            expect("cat", client.run("scatter", "--lines", "1", "--parallel", "2", "--leaf", "cat", "--env", f"NEW={began}", *flags, stdin=lines), lines)
            return time.monotonic() - began

        for title, flags in (("round trips of 8 shards", []), ("if the cache has none of them", ["--cache"])):
            count = (min(seconds(far, flags) for _ in range(5)) - min(seconds(near, flags) for _ in range(5))) / (far - near)
            # The count is an estimate, which should round to 8.
            yield Row(title, count, most=8.5)


def returned_files(programs: Path) -> Iterator[Row]:
    """what the files of 3,000 shards cost the client"""
    count, text = 3_000, "x" * 2_000
    with Cluster(programs, 1) as cluster:
        client = cluster.client()
        job = client.run("scatter", "--detach", "--index", str(count), "--leaf", f"printf {text} > $COTERIE_OUT/$COTERIE_SHARD").strip()
        client.run("gather", "wait", job, seconds=5 * TIMEOUT)

        def cost(folder: str) -> tuple[float, int]:
            before = resource.getrusage(resource.RUSAGE_CHILDREN)
            client.run("gather", "result", job, "--out", folder)
            after = resource.getrusage(resource.RUSAGE_CHILDREN)
            if [path.read_text() for path in (cluster.directory / folder).iterdir()] != [text] * count:
                raise Failure("the returned files are wrong")
            return after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime, after.ru_nvcsw - before.ru_nvcsw

        seconds, waits = min(cost(f"out{number}") for number in range(3))
    yield Row("client's CPU µs for each file", seconds / count * 1e6)
    yield Row("times that a thread of the client sleeps, for each file", waits / count, most=0.5)


PARTS: dict[str, Part] = {"new-row": new_row, "kept-jobs": kept_jobs, "grouping": grouping, "edited-project": edited_project,
                          "round-trips": round_trips, "returned-files": returned_files}


def main() -> int:
    options = parse_with_previous(parser_with_parts(__doc__, PARTS))
    return report({name: PARTS[name] for name in options.parts}, options.binaries, options.previous)
