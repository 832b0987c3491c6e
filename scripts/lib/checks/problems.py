"""Plants twelve problems on three nodes, beside an application that is healthy and gets a rollout.

`coterie status` must list each within five minutes with its cause, list nothing else at any time, and exit with 0. The command of
each entry must work, and the notices must end when the work progresses again. Prints a line of JSON for each problem. Needs root,
nftables and redis-server, and takes three to six minutes."""

import json
import shlex
import shutil
import time
from typing import Any, NamedTuple

from cluster import Client, Cluster, Failure, new_parser, note, require_root

#: In seconds: the time for all entries to appear, the time for the notices to end, and the pause between two looks.
LIMIT, RECOVERY, PAUSE = 300, 60, 3
#: The rollouts begin after this many seconds.
START = 70
HOST = "localhost/host"
IDLE = "exec sleep 3600"
#: Nothing listens on this port in a pod.
NOWHERE = "127.0.0.1:9"


class Expected(NamedTuple):
    kind: str
    name: str
    #: A part of the entry's message or last error.
    cause: str
    is_notice: bool = False


EXPECTED = [
    Expected("crashLoop", "crasher", "exit code 3: no configuration"),
    Expected("cannotShip", "unheard", NOWHERE),
    Expected("scatterFailed", "broken", "shard 1: exit code 9: bad row"),
    Expected("cannotConvert", "report", "rows"),
    Expected("noMaster", "orphan", NOWHERE),
    Expected("unsentLogs", "batch", "before its sidecar logs had sent all lines"),
    Expected("emptyService", "typo", "no pod has the label app=nobody"),
    Expected("queueBehind", "second", "its workers are busy with first", is_notice=True),
    Expected("slowJob", "stuck", "recent jobs took at most", is_notice=True),
    Expected("slowShard", "uneven", "shard 5 on ", is_notice=True),
    Expected("partialAnswers", "holey-root", "shard 1 is missing: no answer within 1s", is_notice=True),
    Expected("throttled", "spinner", "20m", is_notice=True),
]


def manifest(kind: str, name: str, spec: dict[str, Any]) -> dict[str, Any]:
    group = {"Deployment": "apps/v1", "Job": "batch/v1", "Service": "v1"}.get(kind, "coterie.internal/v1alpha1")
    return {"apiVersion": group, "kind": kind, "metadata": {"name": name}, "spec": spec}


def template(name: str, script: str, *sidecars: tuple[str, str], cpu: str | None = None) -> dict[str, Any]:
    """A sidecar is its name and the arguments of `coterie`. All containers share /data."""
    common = {"image": HOST, "volumeMounts": [{"name": "data", "mountPath": "/data"}]}
    limits = {"resources": {"limits": {"cpu": cpu}}} if cpu else {}
    return {"metadata": {"labels": {"app": name}}, "spec": {
        "terminationGracePeriodSeconds": 8, "volumes": [{"name": "data", "emptyDir": {}}],
        "initContainers": [{"name": own, "restartPolicy": "Always", "command": ["coterie", *words.split()], **common} for own, words in sidecars],
        "containers": [{"name": "app", "command": ["sh", "-c", script], **common, **limits}]}}


def deployment(name: str, script: str, *sidecars: tuple[str, str], cpu: str | None = None) -> dict[str, Any]:
    return manifest("Deployment", name, {"selector": {"matchLabels": {"app": name}}, "template": template(name, script, *sidecars, cpu=cpu)})


def service(name: str, app: str, port: int) -> dict[str, Any]:
    return manifest("Service", name, {"selector": {"app": app}, "ports": [{"port": port}]})


def workers(name: str, *queues: str) -> dict[str, Any]:
    """A job is a number of seconds to sleep."""
    return manifest("WorkQueue", name, {
        "queues": list(queues), "workers": 1, "image": HOST, "terminationGracePeriodSeconds": 3, "command": ["sh", "-c", 'exec sleep "$(cat)"']})


def standing(name: str, deadline: str) -> dict[str, Any]:
    """Shard 1 is too slow for the request `slow`."""
    return manifest("ScatterGather", name, {
        "service": {"roots": 1}, "index": 2, "parallel": 2, "deadline": deadline, "minSuccess": 0.5,
        "leaf": 'while read -r request; do [ "$request$COTERIE_SHARD" != slow1 ] || sleep 2; echo "$request"; done'})


def adapter_app(key: str) -> str:
    return f"""while :; do echo '{{"{key}": [{{"n": 1}}]}}' > /data/next; mv /data/next /data/report.json; echo written; sleep 5; done"""


ADAPTER = ("adapter", "adapter --report --watch /data/*.json --out /data/out --from json --records rows --to csv")
DEAF_SIDECAR = ("logs", f"sidecar logs --to tcp://{NOWHERE} --grace 1s")


def planted() -> list[dict[str, Any]]:
    batch = template("batch", "seq 100", DEAF_SIDECAR)
    batch["spec"]["restartPolicy"] = "Never"
    return [
        deployment("crasher", "echo no configuration >&2; exit 3"), deployment("unheard", f"echo hello; {IDLE}", DEAF_SIDECAR),
        deployment("report", adapter_app("items"), ADAPTER), deployment("orphan", IDLE, ("redis", f"ambassador redis --master {NOWHERE}")),
        manifest("Job", "batch", {"template": batch}), service("typo", "nobody", 80), workers("shared", "first", "second"),
        workers("stuck", "stuck"), standing("holey", "1s"), deployment("spinner", "while :; do :; done", cpu="20m")]


def healthy() -> list[dict[str, Any]]:
    sidecars = [ADAPTER, ("logs", "sidecar logs --to coterie:"), ("redis", "ambassador redis --master well-redis:6379")]
    return [
        service("well-redis", "well-redis", 6379), service("well-app", "well-app", 80), deployment("well-app", adapter_app("rows"), *sidecars),
        deployment("well-redis", "exec redis-server --save '' --protected-mode no --dir /data"), workers("well-workers", "well-a", "well-b"),
        manifest("LeaderElection", "well-leader", {"replicas": 2, "template": template("well-leader", IDLE)}), standing("well-search", "10s")]


ROLLOUTS = ["deployment/well-app", "deployment/well-redis", "workqueue/well-workers", "leaderelection/well-leader",
            "statefulset/well-search-leaf", "deployment/well-search-root"]


def apply(client: Client, objects: list[dict[str, Any]]) -> None:
    client.run("apply", "-f", "-", stdin="\n---\n".join(json.dumps(item) for item in objects))


def plant(client: Client) -> None:
    apply(client, planted() + healthy())
    client.run("queue", "put", "first", "--lines", stdin="5\n" * 100)
    client.run("queue", "put", "second", stdin="0")
    client.run("queue", "put", "stuck", "--lines", stdin="0\n3600\n")
    for name, leaf in (("broken", "[ $COTERIE_SHARD != 1 ] || { echo bad row >&2; exit 9; }"), ("uneven", f"[ $COTERIE_SHARD != 5 ] || {IDLE}")):
        client.run("scatter", "--name", name, "--index", "6", "--parallel", "1", "--retries", "0", "--leaf", leaf, "--detach")


def look(client: Client, request: str) -> dict[tuple[str, str], Any]:
    """Sends some work, and returns all entries by their kind and their object's name."""
    for name in ("holey", "well-search"):
        client.attempt("scatter", "--to", name, stdin=request if name == "holey" else "quick")
    for queue in ("well-a", "well-b"):
        client.run("queue", "put", queue, stdin="0.1")
    document = client.json("status")["problems"]
    lists = {"problem": document["items"], "notice": document.get("notices", {}).get("items", [])}
    return {(item["kind"], item["object"]["name"]): {**item, "list": name} for name, items in lists.items() for item in items}


def judge(client: Client, expected: Expected, entry: Any) -> str | None:
    """Says what is wrong with the entry."""
    if entry is None:
        return f"it is not listed after {LIMIT} s"
    if expected.cause not in f"{entry['message']}: {entry['lastError']}":
        return f"the cause {expected.cause!r} is missing"
    if entry["list"] != ("notice" if expected.is_notice else "problem"):
        return f"it is listed as a {entry['list']}"
    # A retry would run the failing shard again.
    if expected.kind != "scatterFailed" and (done := client.attempt(*shlex.split(entry["command"])[1:])).returncode != 0:
        return f"{entry['command']} fails: {done.stderr}"
    return None if entry["remedy"] else "it has no remedy"


def mend(client: Client) -> None:
    """Lets the slow work progress."""
    client.run("queue", "purge", "first")
    client.run("queue", "cancel", str(client.json("queue", "jobs", "stuck")["jobs"][0]["id"]))
    client.run("gather", "cancel", "uneven")
    apply(client, [deployment("spinner", IDLE, cpu="20m")])


def run(client: Client) -> int:
    keys = {(expected.kind, expected.name) for expected in EXPECTED}
    seconds: dict[tuple[str, str], int] = {}
    unexpected: dict[tuple[str, str], Any] = {}
    entries: dict[tuple[str, str], Any] = {}
    rollouts = list(ROLLOUTS)
    began = time.monotonic()

    def observe(request: str) -> dict[tuple[str, str], Any]:
        time.sleep(PAUSE)
        found = look(client, request)
        for key, entry in found.items():
            seconds.setdefault(key, round(time.monotonic() - began))
            if key not in keys:
                unexpected[key] = entry
        return found

    plant(client)
    while (rollouts or not keys <= entries.keys()) and time.monotonic() - began < LIMIT:
        entries = observe("slow")
        if rollouts and time.monotonic() - began > START:
            client.run("rollout", "restart", rollouts.pop())
    note(client.run("status"))
    faults = [judge(client, expected, entries.get((expected.kind, expected.name))) for expected in EXPECTED]
    for expected, fault in zip(EXPECTED, faults, strict=True):
        print(json.dumps({"kind": expected.kind, "seconds": seconds.get((expected.kind, expected.name)), "fault": fault}), flush=True)

    mend(client)
    deadline = time.monotonic() + RECOVERY
    while (lasting := [entry["message"] for entry in observe("quick").values() if entry["list"] == "notice"]) and time.monotonic() < deadline:
        pass
    print(json.dumps({"listed": faults.count(None), "planted": len(EXPECTED), "unexpected": list(unexpected.values()), "lastingNotices": lasting}))
    return int(any(faults) or bool(unexpected) or bool(lasting))


def main() -> int:
    arguments = new_parser(__doc__).parse_args()
    require_root()
    if not shutil.which("redis-server"):
        raise Failure("redis-server is missing: apt-get install redis-server")
    with Cluster(arguments.binaries) as cluster:
        return run(cluster.client())
