"""Reads every answer that grows with the user's data at ten times a usual size, through each node, also with a pause. Needs root.

Each must arrive whole, without an election. It also measures the CPU time of the longest turn of the agents' loops.
"""

import json
import subprocess
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from bench.costs import peak_memory
from bench.options import parse_with_previous
from bench.report import report
from bench.rows import Limit, Row
from cluster import Cluster, Failure, Node, new_parser, note, until

LINE = "[INFO] 2026-01-02 03:04:05 processed batch %.0f of the sample, 1024 records, ok"
#: With the times, these lines take 50 MB of the 50 MiB that a container keeps.
LOG_LINES = 415_000
OBJECTS, PODS = 1_000, 300
SHARDS, SHARD_LINES = 100, 5_000
TIMEOUT = 1800
LINES, ALL_LINES = "grep -ac 'processed batch [0-9]'", SHARDS * SHARD_LINES
#: A command, a filter that counts its items, and their number. `get` reads a route. Without a number, all nodes must give some.
READS: list[tuple[str, str, int | None]] = [
    ("coterie logs chatty", LINES, LOG_LINES),
    ("coterie logs chatty --json --tail 300000", LINES, 300_000),
    ("coterie logs -l app=chatty", LINES, LOG_LINES),
    ("get pods/chatty/logs?tail=999999", LINES, LOG_LINES),
    ("get 'pods/chatty/logs?tail=999999&follow=1'", f"{LINES} -m {LOG_LINES}", LOG_LINES),
    ("coterie logs shipped -c app --stored", LINES, LOG_LINES // 4),
    ("get 'logs?pod=shipped&container=app&limit=1000'", "jq '.lines | length'", 1000),
    (f"coterie exec chatty -- seq -f '{LINE}' {LOG_LINES}", LINES, LOG_LINES),
    ("(coterie cp chatty:/run/coterie/logs copy$$ && cat copy$$/*; rm -r copy$$)", LINES, LOG_LINES),
    ("coterie events", "wc -l", None),
    ("get events", "grep -c -m 2000 ^data", 2000),
    ("coterie get pods", "grep -c ^waiting", PODS),
    ("coterie get pods --watch", f"grep -c -m {PODS} ^waiting", PODS),
    ("get pods", "jq '.items | length'", PODS + 2),
    ("coterie get deployments", "grep -c waiting", 1),
    ("coterie get configmaps", "grep -c ^map", OBJECTS),
    ("coterie status", "wc -l", None),
    ("get usage", "jq '.nodes | length'", 3),
    ("coterie queue list", "grep -c ^tube", OBJECTS),
    ("get queues", "grep -o '\"tube[0-9]' | wc -l", OBJECTS),
    ("coterie queue jobs long --limit 10000", "grep -c ' ready '", 10_000),
    ("get queues/long/jobs/ready/10000", "jq '.jobs | length'", 10_000),
    ("coterie gather list --json", "jq '.gathers | length'", OBJECTS + 2),
    ("get gathers", "jq '.gathers | length'", OBJECTS + 2),
    ("(coterie gather result loud 2>&1)", LINES, 2 * ALL_LINES),
    ("coterie gather logs loud", LINES, ALL_LINES),
    ("get gathers/loud/output", LINES, ALL_LINES),
    ("get gathers/loud/out", LINES, ALL_LINES),
    ("get gathers/loud/results", LINES, 3 * ALL_LINES),
    ("get gathers/loud/logs", f"jq -j '.text // empty' | {LINES}", ALL_LINES),
    ("coterie gather shards many", "grep -c ' done '", 20_000),
    ("get gathers/many/attempts", "jq '.attempts | length'", None),
    ("get gathers/many/timings", "jq .total", 20_000),
    ("(coterie snapshot save saved$$ >/dev/null && coterie snapshot inspect saved$$)", "wc -l", None),
]


def shell(node: Node, line: str) -> str:
    get = f'get() {{ curl -sfN -H "Authorization: Bearer $(cat cluster.key)" "${{@:2}}" "127.0.0.1:{node.http_port}/v1/$1"; }}; '
    return subprocess.run(["bash", "-c", get + line], env=node.client.environment, cwd=node.cluster.directory, stdin=subprocess.DEVNULL,
                          stdout=subprocess.PIPE, text=True, timeout=TIMEOUT, check=False).stdout.strip()


def pod(name: str, lines: int, *sidecars: object) -> dict[str, object]:
    app = {"name": "app", "image": "localhost/host", "command": ["sh", "-c", f"seq -f '{LINE}' {lines}; exec sleep 9999"]}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "labels": {"app": name}},
            "spec": {"terminationGracePeriodSeconds": 1, "containers": [app, *sidecars]}}


def fill(node: Node) -> None:
    shell(node, f"""seq 100000 | coterie queue put long --lines
        for n in $(seq {OBJECTS}); do
            get queues/tube$n/jobs -d '{{"jobs": [{{"body": "x"}}]}}'
            get gathers -d '{{"name": "job'$n'", "lines": 1, "open": true, "leaf": "cat"}}'; get gathers/job$n/cancel -X POST
        done
        coterie scatter --name loud --index {SHARDS} --leaf 'seq -f "{LINE}" {SHARD_LINES} | tee $COTERIE_OUT/$COTERIE_SHARD; cat $COTERIE_OUT/* >&2' &>/dev/null
        seq 20000 | coterie scatter --name many --lines 1 --stream-leaf --leaf cat""")
    sidecar = {"name": "logs", "image": "localhost/host", "command": ["coterie", "sidecar", "logs", "--to", "coterie:"]}
    template = {"metadata": {"labels": {"app": "waiting"}},
                "spec": {"nodeSelector": {"no": "node"}, "containers": [{"name": "app", "image": "localhost/host", "command": ["true"]}]}}
    objects = [pod("chatty", LOG_LINES), pod("shipped", LOG_LINES // 4, sidecar),
               *({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": f"map{n}"}, "data": {"a": "b"}} for n in range(OBJECTS)),
               {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "waiting"},
                "spec": {"replicas": PODS, "selector": {"matchLabels": {"app": "waiting"}}, "template": template}}]
    for start in range(0, len(objects), 200):
        node.client.run("apply", "-f", "-", stdin="\n---\n".join(map(json.dumps, objects[start:start + 200])))
    until("the log is written", lambda: f"batch {LOG_LINES} " in node.client.run("logs", "chatty", "--tail", "1"))
    until("the log is stored", lambda: f"batch {LOG_LINES // 4} " in node.client.run("logs", "shipped", "-c", "app", "--stored", "--tail", "1"))
    until("all pods exist", lambda: len(node.client.json("get", "pods")["items"]) == PODS + 2)


def metered(cluster: Cluster) -> Cluster:
    library = cluster.directory / "turns.so"
    subprocess.run(["clang", "-shared", "-fPIC", "-o", library, Path(__file__).with_name("streams_turns.c")], check=True, timeout=TIMEOUT)
    for node in cluster.nodes:
        node.environment |= {"LD_PRELOAD": str(library), "TURNS": str(cluster.directory / "turns")}
    return cluster


def longest_turn(cluster: Cluster) -> float:
    """Since the last call."""
    turns = (cluster.directory / "turns").read_text().split()
    (cluster.directory / "turns").write_text("")
    return max(map(float, turns), default=0)


def measure(programs: Path, earlier: Path | None, pause: int) -> Iterator[Row]:
    reads = READS + ([(f"{earlier}/coterie logs chatty", LINES, LOG_LINES)] if earlier else [])
    faults: list[str] = []

    def read(node: Node, command: str, counter: str, expected: int | None, seconds: int = 0) -> None:
        # An endless stream is read only as far as its counter needs.
        count = shell(node, f"set -m; mkfifo pipe$$; {command} >pipe$$ & set +m; "
                            f"{{ sleep {seconds}; timeout 60 {counter}; }} <pipe$$; {{ kill -- -$!; wait; }} 2>/dev/null; rm pipe$$")
        if count != str(expected) if expected else count in ("", "0"):
            faults.append(f"{command} through {node.name}, with a pause of {seconds} s: {count or 'nothing'} of {expected or 'some'}")

    with metered(Cluster(programs, http=True)) as cluster, ThreadPoolExecutor(len(reads)) as pool:
        fill(cluster.nodes[0])
        if not longest_turn(cluster):
            raise Failure("no turn was measured: the program coterie must be linked dynamically")
        time.sleep(5)
        yield Row("longest turn, ms: without a reader", longest_turn(cluster))
        term = cluster.client().json("leader")["term"]
        yield Row("largest process of a node before the reads, MiB", max(peak_memory(node.process.pid) for node in cluster.nodes))
        for command, counter, expected in reads:
            note(f"  {command}")
            for node in cluster.nodes:
                read(node, command, counter, expected)
            yield Row(f"longest turn, ms: {command[:60]}", longest_turn(cluster), most=50)
        home = cluster.client().json("get", "pod", "chatty")["spec"]["nodeName"]
        other, paused = cluster[cluster.others(home)[0]], []
        for command, counter, expected in reads:
            paused.append(pool.submit(read, other, command, counter, expected, pause))
            time.sleep(0.5)
        began = time.monotonic()
        other.client.run("queue", "stats")
        yield Row("another client beside all paused readers, ms", 1000 * (time.monotonic() - began))
        for reader in paused:
            reader.result()
        yield Row("longest turn, ms: all together, with a pause", longest_turn(cluster), most=50)
        yield Limit("largest process of a node, MiB", max(peak_memory(node.process.pid) for node in cluster.nodes), most=400)
        yield Limit("elections", cluster.client().json("leader")["term"] - term, most=0)
    if faults:
        raise Failure("\n".join(faults))


def main() -> int:
    parser = new_parser(__doc__, epilog="Of the previous release, only the command line is used: it reads a log from the new nodes.")
    parser.add_argument("--pause", type=int, default=130, metavar="SECONDS", help="default: 130, which outlasts the clients' deadlines")
    options = parse_with_previous(parser)
    return report({"streams": lambda programs: measure(programs, options.previous, options.pause)}, options.binaries)
