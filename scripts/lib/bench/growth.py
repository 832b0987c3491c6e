"""Measures what jobs cost on an old cluster and on large hosts. Needs root.

Times are CPU times of the agents' threads, and shards sleep. Prints a table on stderr and one JSON object on stdout.
"""

import contextlib
import http.client
import json
import os
import signal
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from bench.costs import commits, peak_memory
from bench.options import parse_with_previous, parser_with_parts
from bench.report import Part, report
from bench.rows import Limit, Row
from checks.streams import longest_turn, metered
from cluster import REPOSITORY, TIMEOUT, Client, Cluster, Failure, Node, isolate_mounts, stop, until
from engine_gates.common import expect
from stand_ins import add_accounts

CACHED_JOBS, ENDED_JOBS, CORES, RUNNING_JOBS, WAITING_PODS = 5000, 30_000, 128, 200, 1000
REPLAYED_JOBS, FILLER_MEBIBYTES = 20_000, 150
SAMPLES, IDLE_SECONDS, USER_ID = 50, 12, 4321
SMALL_JOB = ("scatter", "--index", "1", "--leaf", "true")
SNAKEMAKE = REPOSITORY / ".build/pytest/bin/snakemake"
WORKFLOW = f"""rule all:
    input: expand("{{n}}.txt", n=range({RUNNING_JOBS}))
rule part:
    output: "{{n}}.txt"
    resources: mem_mb=0
    shell: "touch {{output}}"
"""


def milliseconds(cluster: Cluster, work: Callable[[], object], thread: str | None = None, nodes: Sequence[Node] = ()) -> float:
    """What the work costs the agents' threads of this name; by default those that run Raft."""
    tasks = [task for node in nodes or cluster.nodes for task in Path(f"/proc/{node.process.pid}/task").iterdir()
             if ((task / "comm").read_text().strip() == thread if thread else task.name == str(node.process.pid))]

    def total() -> int:
        return sum(int((task / "schedstat").read_text().split()[0]) for task in tasks)

    before = total()
    work()
    return (total() - before) / 1e6


def call(cluster: Cluster, path: str, body: object = None) -> Any:
    """Sends a request below /v1/gathers, with POST if it has a body."""
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", cluster.nodes[0].http_port, timeout=TIMEOUT)) as link:
        link.request("GET" if body is None else "POST", "/v1/gathers" + path, None if body is None else json.dumps(body),
                     {"Authorization": "Bearer " + cluster.key.read_text().strip(), "Content-Type": "application/json"})
        answer = link.getresponse()
        text = answer.read().decode()
    if answer.status >= 300:
        raise Failure(text)
    return text if path.endswith("/output") else json.loads(text)


def colleague(cluster: Cluster, *flags: str) -> Client:
    cluster.client().run("credential", "create", "--role", "runner", "--file", "colleague.key", *flags)
    node = cluster.nodes[0]
    client = Client(cluster.programs, cluster.directory, node.address, node.inside())
    client.environment["COTERIE_KEY_FILE"] = str(cluster.directory / "colleague.key")
    return client


def cached_jobs(programs: Path) -> Iterator[Row]:
    """5,000 cached jobs on one node, twice."""
    with Cluster(programs, 1, "--cores", "8", "--job-storage", "64MiB", http=True, tmpfs="4g") as cluster, ThreadPoolExecutor(4) as pool:
        def sample(number: int, *, has_input: bool = True) -> bool:
            """Returns whether the result came from the cache."""
            shards = {"leaf": "cat", "input": f"{number}\n"} if has_input else {"leaf": f"echo {number}", "index": 1}
            path = "/" + call(cluster, "", {"cache": True, **shards})["id"]
            job = call(cluster, path + "/wait")
            expect("the output", call(cluster, path + "/output"), f"{number}\n")
            call(cluster, path + "/acknowledge", {"position": 0, "run": job["run"], "whole": True})
            return bool(job.get("reused"))

        def costs(first: int) -> tuple[float, float]:
            numbers = range(first, first + SAMPLES)
            roomy = milliseconds(cluster, lambda: [sample(number) for number in numbers], "content")
            cluster.client().run("scatter", "--name", "filler", "--index", "42", "--leaf", "head -c 1M /dev/urandom", "--merge", "wc -c")
            # Input would make the store remove results until it is below 60 % again.
            sample(-first, has_input=False)
            time.sleep(IDLE_SECONDS)
            crowded = milliseconds(cluster, lambda: [sample(number, has_input=False) for number in numbers], "content")
            cluster.client().run("gather", "delete", "filler")
            time.sleep(3)
            return roomy / SAMPLES, crowded / SAMPLES

        list(pool.map(sample, range(100)))
        young = costs(CACHED_JOBS)
        list(pool.map(sample, range(100, CACHED_JOBS)))
        for store, before, after in zip(("a roomy store", "a store above 60 %"), young, costs(2 * CACHED_JOBS), strict=True):
            yield Row(f"{store}: ms for a job after 100", before)
            yield Row(f"{store}: after {CACHED_JOBS} ÷ after 100", after / before, most=1.5)
        yield Limit("jobs that the second run reuses", sum(pool.map(sample, range(CACHED_JOBS))), least=CACHED_JOBS)


def full_table(programs: Path) -> Iterator[Row]:
    """Another credential beside 30,000 jobs that are cancelled before they start, and so are never read."""
    with metered(Cluster(programs, 1, http=True, tmpfs="4g")) as cluster, ThreadPoolExecutor(8) as pool:
        def is_admitted(number: int) -> bool:
            try:
                call(cluster, "", {"name": f"old{number}", "leaf": "true", "index": 1})
            except Failure as refusal:
                if "jobs are kept" in str(refusal):
                    return False
                raise
            call(cluster, f"/old{number}/cancel", {})
            return True

        owner, other = cluster.client(), colleague(cluster)
        other.run("scatter", "--name", "thesis", "--keep", "90d", "--index", "1", "--leaf", "echo costly")
        owner.run("cordon", "n0")
        yield Limit("admitted jobs", sum(pool.map(is_admitted, range(ENDED_JOBS))), least=7 * 24 * 60)
        owner.run("uncordon", "n0")
        other.run(*SMALL_JOB)
        yield Row("the agent's peak MiB", peak_memory(cluster.nodes[0].process.pid))
        yield Row("the longest turn, ms", longest_turn(cluster))
        cluster.kill(["n0"])
        cluster.start(["n0"])
        until("the node has applied its log", lambda: other.ask("gather", "show", "thesis"))
        expect("the kept result", other.run("gather", "result", "thesis"), "costly\n")
        yield Row("the longest turn of a restart, ms", longest_turn(cluster))
        yield Limit("listed jobs", len(owner.json("gather", "list")["gathers"]), least=7 * 24 * 60)
        [advice] = [item["command"] for item in owner.json("status")["problems"]["items"] if item["kind"] == "tooManyJobs"]
        yield Limit("jobs that the advised command deletes", len(owner.run(*advice.split()[1:], seconds=600).splitlines()), least=1000)
        owner.run(*SMALL_JOB)


def add_cancelled_jobs(cluster: Cluster, count: int) -> None:
    def add(number: int) -> None:
        call(cluster, "", {"name": f"old{number}", "leaf": "true", "index": 1})
        call(cluster, f"/old{number}/cancel", {})

    for name in cluster.names:
        cluster.nodes[0].client.run("cordon", name)
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(add, range(count)))


def replay(programs: Path) -> Iterator[Row]:
    """A node replays 20,000 jobs: as a follower that catches up, at a restart, and from a snapshot."""
    with metered(Cluster(programs, 3, http=True, tmpfs="4g")) as cluster:
        node, client, turns = cluster["n2"], cluster.client(["n0"]), cluster.directory / "turns-n2"
        node.environment["TURNS"] = str(turns)

        def restart(title: str) -> Iterator[Row]:
            turns.write_text("")
            cluster.start([node.name])
            until("the node has all jobs", lambda: node.client.ask("gather", "show", f"old{REPLAYED_JOBS - 1}"), 600)
            # The events about the replayed jobs follow.
            time.sleep(2)
            opening, *later = map(float, turns.read_text().split())
            yield Row(f"{title}: ms before the loop first waits", opening)
            yield Row(f"{title}: the longest turn, ms", max(later, default=0), most=250)
            yield Row(f"{title}: ms in all", opening + sum(later))
            cluster.kill([node.name])

        cluster.kill([node.name])
        add_cancelled_jobs(cluster, REPLAYED_JOBS)
        yield from restart("catching up")
        yield from restart("a restart")
        # Enough bytes for a snapshot, after which the leader drops the entries that the node lacks.
        client.run("queue", "set", "filler", "job-size=1MiB")
        for _ in range(FILLER_MEBIBYTES):
            client.run("queue", "put", "filler", stdin="x" * (1 << 20))
            client.run("queue", "purge", "filler")
        earlier = set((node.data / "snapshots").iterdir())
        yield from restart("a snapshot")
        yield Limit("new snapshots of the node", len(set((node.data / "snapshots").iterdir()) - earlier), least=1)


def event_watchers(programs: Path) -> Iterator[Row]:
    """A request beside 100 new watchers of a node's 4,096 events, and beside a long list."""
    with Cluster(programs, 1, http=True) as cluster, contextlib.ExitStack() as links:
        def begin(path: str) -> None:
            link = links.enter_context(contextlib.closing(http.client.HTTPConnection("127.0.0.1", cluster.nodes[0].http_port, timeout=TIMEOUT)))
            link.request("GET", path, headers={"Authorization": "Bearer " + cluster.key.read_text().strip()})

        def slowest_request() -> float:
            times, end = [], time.monotonic() + 5
            while (began := time.monotonic()) < end:
                call(cluster, "/old0")
                times.append(time.monotonic() - began)
                time.sleep(0.02)
            return max(times) * 1000

        add_cancelled_jobs(cluster, 4096)
        yield Row("the slowest request alone, elapsed ms", slowest_request())
        for _ in range(100):
            begin("/v1/events")
        yield Row("beside the watchers", slowest_request(), most=250)
        for _ in range(10):
            begin("/v1/gathers")
        yield Row("beside ten lists of all jobs", slowest_request(), most=250)


def share_directory(cluster: Cluster) -> Path:
    """Makes the account `colleague`, and a directory for its jobs with --here."""
    isolate_mounts()
    # The accounts of an earlier part have gone with its directory.
    subprocess.run(["umount", "--quiet", "/etc/passwd", "/etc/group"], stderr=subprocess.DEVNULL, check=False, timeout=TIMEOUT)
    add_accounts(cluster.directory, {"colleague": USER_ID})
    (shared := cluster.directory / "shared").mkdir()
    os.chown(shared, USER_ID, USER_ID)
    cluster.flags += ["--shared-dir", str(shared)]
    return shared


def wide_job(programs: Path) -> Iterator[Row]:
    """One shard on each core of three hosts with 128 cores."""
    cluster = metered(Cluster(programs, 3, "--cores", str(CORES), hosts=True))
    shared = share_directory(cluster)
    with cluster:
        client, costs = colleague(cluster, "--account", "colleague"), []
        client.directory = shared

        def all_run() -> bool:
            time.sleep(2)
            return bool((job := client.ask("gather", "show", "wide")) and job["shards"]["running"] == 3 * CORES)

        for title, flags in ("plain", []), ("--here", ["--here"]):
            longest_turn(cluster)
            client.run("scatter", "--detach", "--name", "wide", "--index", str(3 * CORES), *flags, "--leaf", "exec sleep 900")
            until("all shards run", all_run, 300)
            time.sleep(IDLE_SECONDS)
            costs.append(milliseconds(cluster, lambda: time.sleep(IDLE_SECONDS)) / IDLE_SECONDS)
            yield Row(f"{title}: ms a second", costs[-1])
            client.run("gather", "cancel", "wide")
            time.sleep(3)
            until("the pods are gone", lambda: not client.json("get", "pods")["items"])
            client.run("gather", "delete", "wide")
            yield Row(f"{title}: the longest turn, ms", longest_turn(cluster), most=50)
        yield Row("--here ÷ plain", costs[1] / costs[0], most=1.2)


def many_jobs(programs: Path) -> Iterator[Row]:
    """A job's status beside 200 jobs on one node, which has pods for 120 of them."""
    with Cluster(programs, 1, "--cores", str(2 * CORES), http=True) as cluster:
        names, costs = list[str](), []
        for count in 1, RUNNING_JOBS:
            names.extend(call(cluster, "", {"leaf": "exec sleep 900", "index": 1})["id"] for _ in range(count - len(names)))
            time.sleep(2 + count / 5)
            costs.append(milliseconds(cluster, lambda: [call(cluster, "/" + names[turn % len(names)]) for turn in range(2000)]) / 2000)
        yield Row("a status alone, ms", costs[0])
        yield Row("beside the jobs ÷ alone", costs[1] / costs[0], most=2)
        yield Row("an idle second beside them, ms", milliseconds(cluster, lambda: time.sleep(IDLE_SECONDS)) / IDLE_SECONDS)


def snakemake(programs: Path) -> Iterator[Row]:
    """Snakemake follows 200 running jobs, on three nodes, because one has pods for only 120."""
    cluster = Cluster(programs, 3, "--cores", str(3 * CORES), http=True)
    shared = share_directory(cluster)
    (shared / "Snakefile").write_text(WORKFLOW)
    with cluster:
        client = colleague(cluster, "--account", "colleague")
        libraries = ":".join(str(REPOSITORY / "clients" / name / "src") for name in ("python", "snakemake"))
        environment = client.environment | {"COTERIE_URL": f"http://127.0.0.1:{cluster.nodes[0].http_port}", "PYTHONPATH": libraries}
        # The jobs sleep instead of starting a Snakemake each, which would need 20 GB.
        command = [str(SNAKEMAKE), "--executor", "coterie", "--jobs", str(RUNNING_JOBS), "--precommand", "exec sleep 900"]
        workflow = subprocess.Popen(command, cwd=shared, env=environment, umask=0, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        try:
            def all_run() -> bool:
                time.sleep(2)
                return sum(job["shards"]["running"] for job in call(cluster, "")["gathers"]) == RUNNING_JOBS

            until("all jobs run", all_run, 180)
            time.sleep(IDLE_SECONDS)

            def share(node: Node) -> float:
                return milliseconds(cluster, lambda: time.sleep(IDLE_SECONDS), nodes=[node]) / IDLE_SECONDS / 10

            with ThreadPoolExecutor() as pool:
                yield Row("% of the busiest Raft thread", max(pool.map(share, cluster.nodes)), most=10)
                stop(workflow, signal.SIGKILL)
                yield Row("the same without Snakemake", max(pool.map(share, cluster.nodes)))
        finally:
            stop(workflow, signal.SIGKILL)


def waiting_pods(programs: Path) -> Iterator[Row]:
    """A job of one shard beside 1,000 pods that fit nowhere, on three nodes."""
    with Cluster(programs) as cluster:
        client = cluster.client()

        def cost() -> float:
            time.sleep(3)
            return milliseconds(cluster, lambda: [client.run(*SMALL_JOB) for _ in range(SAMPLES)]) / SAMPLES

        client.run(*SMALL_JOB)
        first, alone = commits(cluster), cost()
        yield Row("commits for a job", (commits(cluster) - first) / SAMPLES, most=11)
        yield Row("a job alone, ms", alone)
        labels = {"app": "queued"}
        pod = {"nodeSelector": {"disk": "fast"}, "containers": [{"name": "main", "image": "localhost/host", "command": ["sleep", "900"]}]}
        client.attempt("apply", "-f", "-", stdin=json.dumps({
            "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "queued"},
            "spec": {"replicas": WAITING_PODS, "selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}}}))
        until("all pods exist", lambda: len(client.json("get", "pods")["items"]) == WAITING_PODS)
        yield Row("beside the pods ÷ alone", cost() / alone, most=2)


PARTS: dict[str, Part] = {"cached-jobs": cached_jobs, "full-table": full_table, "replay": replay, "wide-job": wide_job,
                          "event-watchers": event_watchers, "many-jobs": many_jobs, "snakemake": snakemake,
                          "waiting-pods": waiting_pods}


def main() -> int:
    options = parse_with_previous(parser_with_parts(__doc__, PARTS))
    if "snakemake" in options.parts:
        subprocess.run([REPOSITORY / "scripts/test-python", "--install-only"], check=True, timeout=1800)
    return report({name: PARTS[name] for name in options.parts}, options.binaries, options.previous)
