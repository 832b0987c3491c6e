#!/usr/bin/env python3
"""Prints the public surface of a build, one item a line, by running its programs.

The part `commands` lists commands, arguments and flags. Hidden ones are left out: they are internal, or only refuse.
The part `cluster` lists JSON keys with their types, HTTP routes and metrics. It starts a node with pods and needs root.
release_pins.py records the documented lines of a release, and SurfaceTests fails when one of those is no longer printed.
"""

import contextlib
import http.client
import json
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import release_http
from cluster import RELEASES, TIMEOUT, Client, Node, new_parser, program_directory, run_script, until, workspace
from release_state import populated_node

ELECTOR_PORT = 14040
OBJECTS = [
    "pod plain", "deployment web", "statefulset db", "daemonset everywhere", "job batch", "cronjob nightly",
    "leaderelection reporter", "workqueue resize", "service web", "persistentvolumeclaim data-db-0", "configmap settings",
    "secret login", "node n0", "gather GATHER",
]
# In order: later commands change or delete what earlier ones show.
COMMANDS = [
    *(f"get {item.split()[0]}s" for item in OBJECTS),
    *(f"{verb} {item}" for verb in ("get", "describe") for item in OBJECTS),
    "status", "members", "leader", "version", "top", "events", "rtt n0 n0", "log-level n0",
    "queue list", "queue stats", "queue stats mail", "queue stats --job 3", "queue peek 5", "queue peek 6",
    "queue put mail", "queue reserve mail", "queue kick mail", "queue set mail backoff=1s", "queue pause paused 1s",
    "queue delete 7", "queue purge paused", "gather list", "gather show GATHER", "election list", "election show reporter",
    "credential create --role reader --name a", "credential create --role reader --file b.key", "credential list",
    "credential revoke a", "key rotate", "key list", "keygen other.key", "image list", "image import image.tar",
    "image remove greeting:1", "validate -f MANIFEST", "expand -f MANIFEST", "apply -f MANIFEST",
    "rollout status deployment/web", "rollout history deployment/rolled", "rollout undo deployment/rolled",
    "rollout restart deployment/rolled", "scale deployment/web --replicas 1", "delete deployment rolled",
    "cordon n0", "uncordon n0", "upgrade hold", "upgrade finish", "snapshot save saved.snap",
]
JOB_COMMANDS = [
    "gather show table", "gather shards mend", "gather wait merged", "queue settings mail", "queue jobs mail",
    "logs --stored -l app=talker", "gather delete merged",
    "gather show cached", "gather show sheet", "gather shards sheet", "gather logs sheet", "gather wait cached",
]
CHAIN_COMMANDS = [
    *(f"gather show {job}" for job in ("pieces", "reused", "blocked", "broken", "unprepared")), "gather shards halfway",
]
MONITORING_ROUTES = [
    "/v1/problems", "/v1/traffic", "/v1/usage", "/v1/usage/n0", "/v1/history/nodes", "/v1/history/queues", "/v1/history/queues/mail",
    "/v1/gathers/pieces", "/v1/gathers/blocked", "/v1/gathers/pieces/usage",
]
PIPELINE_COMMANDS = ["gather show joined", "gather show traced", "describe pod resize-0", "gather show columns", "gather show inherited"]
PIPELINE_ROUTES = ["/metrics", "/v1/flows", "/v1/gathers/joined", "/v1/gathers/samples/timings"]
LONG_WORK_COMMANDS = [
    "gather show saved", "gather shards saved", "gather logs saved", "gather show settled",
    "rollout history deployment/judged", "get deployment judged",
]
OFFLINE_COMMANDS = [
    "snapshot inspect saved.snap", "snapshot restore saved.snap --data restored", "journal verify --data n0",
    "journal dump --data n0", "recover --force-new-cluster --data n0",
]
CONSOLE_ROUTES = [
    "/", "/healthz", "/readyz", "/metrics", "/v1/status", "/v1/members", "/v1/leader", "/v1/version", "/v1/queues",
    "/v1/queues/mail", "/v1/elections", "/v1/elections/reporter", "/v1/gathers", "/v1/gathers/GATHER",
    "/v1/gathers/GATHER/attempts?after=0", "/v1/reservations?after=0", "/v1/pods", "/v1/pods/plain",
    "/v1/pods/plain/logs?tail=1&container=app", "/v1/pods/plain/logs?follow=1", "/v1/events?after=0",
]
ELECTOR_ROUTES = ["GET /", "GET /v1", "GET /v1/watch", "GET /v1/check?token=1", "POST /v1/resign"]
# The keys below these are data, not part of the format.
MAPS = {"labels", "matchLabels", "annotations", "tags", "data", "nodeSelector", "podNodes", "wantedPods", "leafPods"}
# These are null until they are measured, or on a machine that cannot measure them.
MEASURED = {"rttMilliseconds"}
MEASURED_USAGE = {"cpu", "cpuSeconds", "cpuShare", "cores", "memoryBytes", "peakMemoryBytes", "throttled", "throttledSeconds"}
TYPES = {bool: "boolean", int: "number", float: "number", str: "string", list: "array", dict: "object"}


def command_tree(command: Any, parent: str = "") -> Iterator[str]:
    path = f"{parent} {command['commandName']}".strip()
    yield f"command {path}"
    arguments = [argument for argument in command.get("arguments", []) if argument["shouldDisplay"]]
    for position in range(sum(argument["kind"] == "positional" for argument in arguments)):
        yield f"argument {path} {position + 1}"
    for argument in arguments:
        for name in argument.get("names", []):
            if name["name"] not in ("h", "help"):
                yield f"{argument['kind']} {path} {'--' if name['kind'] == 'long' else '-'}{name['name']}"
    for child in command.get("subcommands", []):
        if child.get("shouldDisplay", True):
            yield from command_tree(child, path)


def commands(programs: Path, directory: Path) -> Iterator[str]:
    yield from command_tree(json.loads(Client(programs, directory).run("--experimental-dump-help"))["command"])
    # An option whose value is optional is a flag too. Only the help text shows that.
    for flag in re.findall(r"^  (--[a-z-]+) \[<", Client(programs, directory).run("scatter", "--help"), re.MULTILINE):
        yield f"flag coterie scatter {flag}"
    usage = subprocess.check_output([programs / "coterie-console", "--help"], text=True, timeout=TIMEOUT)
    for flag in re.findall(r"--[a-z-]+", usage.split("\n\n")[0]):
        yield f"option coterie-console {flag}"


def key_paths(value: Any, path: str) -> Iterator[str]:
    """A null has no type, and neither has a measured figure."""
    measured = MEASURED_USAGE if "usage" in path or "/timings" in path else MEASURED
    if isinstance(value, list):
        for item in value:
            yield from key_paths(item, path + "[]")
    elif isinstance(value, dict):
        for key, member in value.items():
            is_typed = member is not None and key not in measured
            yield f"{path}.{key}" + (f" = {TYPES[type(member)]}" if is_typed else "")
            if key not in MAPS:
                yield from key_paths(member, f"{path}.{key}")


def documents(source: str, text: str) -> Iterator[str]:
    """The keys of one JSON document, or of a stream of them."""
    while text := text.lstrip():
        value, end = json.JSONDecoder().raw_decode(text)
        yield from key_paths(value, f"json {source}: ")
        text = text[end:]


def route(name: str, port: int, request: str) -> Iterator[str]:
    method, path = request.split()
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=TIMEOUT)) as connection:
        connection.request(method, path)
        response = connection.getresponse()
        kind = response.headers.get_content_type()
        yield f"route {name}: {response.status} {kind}"
        if kind == "application/json":
            yield from documents(name, response.read().decode())
        elif path == "/metrics":
            yield from metrics(response.read().decode())


def metrics(text: str) -> Iterator[str]:
    for name, kind in re.findall(r"^# TYPE (\w+) (\w+)", text, re.MULTILINE):
        yield f"metric {name} = {kind}"
    for name, labels in re.findall(r"^(\w+)\{(.*)\}", text, re.MULTILINE):
        for label in re.findall(r'(\w+)="[^"]*"', labels):
            yield f"label {name} {label}"


def waiting_job(client: Client, source: str) -> Iterator[str]:
    job = client.run("scatter", "--detach", "--from", source, "--file-from", "report", "--leaf", "cat").strip()
    yield from key_paths(client.json("gather", "show", job), "json gather show WAITING: ")
    yield from key_paths(client.json("gather", "delete", "report"), "json gather delete SOURCE: ")
    until("an event shows the job's wait", lambda: '"sourceRunning"' in client.run("--json", "events"))
    client.run("gather", "cancel", job)


def worker_node(node: Node) -> Iterator[str]:
    client, worker = node.client, node.cluster.add("--worker")
    until("the worker is a learner", lambda: client.json("status")["learners"])
    for command in ("drain --finish", "remove"):
        yield from documents(f"{command} WORKER", client.run("--json", *command.split(), worker.name))


def pipelines_and_flows(node: Node) -> Iterator[str]:
    until("the worker has a flow", lambda: node.client.json("describe", "pod", "resize-0")["flows"])
    for path in PIPELINE_ROUTES:
        yield from route(f"console GET {path}", node.http_port, f"GET {path}")
    for command in PIPELINE_COMMANDS:
        yield from documents(command, node.client.run("--json", *command.split()))


def long_work(node: Node) -> Iterator[str]:
    client = node.client
    for command in LONG_WORK_COMMANDS:
        yield from documents(command, client.run("--json", *command.split()))
    yield from route("console GET /v1/gathers/saved/history", node.http_port, "GET /v1/gathers/saved/history")
    job = client.run("scatter", "--detach", "--index", "1", "--on", "none=such", "--leaf", "true").strip()
    # The other keys are those of `gather show`, and depend on how far the job has come.
    updated = client.json("gather", "update", job, "--parallel", "0")
    yield from key_paths({key: updated[key] for key in ("id", "cap", "held")}, "json gather update JOB: ")
    client.run("gather", "cancel", job)


def running_node(node: Node) -> Iterator[str]:
    client = node.client
    gather = client.json("gather", "list")["gathers"][-1]["id"]
    yield from key_paths(client.first_document(node.name), "json agent: ")
    until("the console answers", lambda: list(route("", node.http_port, "GET /healthz")))
    for path in CONSOLE_ROUTES:
        yield from route(f"console GET {path}", node.http_port, "GET " + path.replace("GATHER", gather))
    until("the queues have a history", lambda: any(".tubes[].rows" in line for line in route("", node.http_port, "GET /v1/history/queues")))
    for path in MONITORING_ROUTES:
        yield from route(f"console GET {path}", node.http_port, f"GET {path}")
    for command in CHAIN_COMMANDS:
        yield from documents(command, client.run("--json", *command.split()))
    # A flow appears some seconds after its first input, so the other questions come in between.
    client.run("queue", "put", "resize", stdin="x")
    for command in JOB_COMMANDS:
        yield from documents(command, client.run("--json", *command.split()))
    yield from release_http.declared(node.http_port)
    token = client.json("credential", "create", "--role", "operator")["key"]
    for name, summary, answers in release_http.answered(node.http_port, token):
        yield f"route console {name}: {summary}"
        yield from key_paths(answers, f"json console {name}: ")
    # Some keys of a job's events appear only while it has pods, and a quick job may have no event in that time.
    lasting = client.run("scatter", "--detach", "--index", "1", "--leaf", "sleep 3600").strip()
    until("an event shows the job's pods", lambda: '"podNodes"' in client.run("--json", "events"))
    yield from waiting_job(client, lasting)
    client.run("gather", "cancel", lasting)
    yield from pipelines_and_flows(node)
    yield from long_work(node)
    values = {"GATHER": gather, "MANIFEST": str(RELEASES / "level-0.yaml")}
    # Otherwise the tube is gone if its pause ends before it is purged.
    client.run("queue", "put", "paused", stdin="x")
    for command in COMMANDS:
        words = [values.get(word, word) for word in command.split()]
        yield from documents(command, client.run("--json", *words, stdin="x"))
    yield from key_paths(client.json("queue", "delete", "999", code=4), "json error: ")
    yield from key_paths(client.json("validate", "-f", "-", stdin="kind: Pod", code=2), "json error in a file: ")
    client.run("scatter", "--index", "1", "--leaf", "true", "--summary", "summary.json")
    yield from documents("scatter --summary", (client.directory / "summary.json").read_text())
    with client.running("forward", "--json", "port-forward", "reporter-0", f"{ELECTOR_PORT}:4040"):
        yield from key_paths(client.first_document("forward"), "json port-forward: ")
        for request in ELECTOR_ROUTES:
            yield from route(f"elector {request}", ELECTOR_PORT, request)


def cluster(programs: Path, directory: Path) -> Iterator[str]:
    with populated_node(programs, directory, http=True) as node:
        yield from running_node(node)
        yield from worker_node(node)
    client = Client(programs, directory)
    for command in OFFLINE_COMMANDS:
        yield from documents(command, client.run("--json", *command.split()))
    started = client.run("--json", "up", "--nodes", "1", "--detach", "--data", "local")
    try:
        listed = client.run("--json", "clusters")
    finally:
        stopped = client.run("--json", "down", "--data", "local")
    for command, text in (("up", started), ("clusters", listed), ("down", stopped)):
        yield from documents(command, text)


def main() -> None:
    parts = {"commands": commands, "cluster": cluster}
    parser = new_parser(__doc__, binaries=False)
    parser.add_argument("programs", type=program_directory, help="the directory with the programs")
    parser.add_argument("part", choices=parts)
    options = parser.parse_args()
    with workspace("/tmp") as directory:
        print("\n".join(sorted(set(parts[options.part](options.programs, directory)))))


if __name__ == "__main__":
    sys.exit(run_script(main))
