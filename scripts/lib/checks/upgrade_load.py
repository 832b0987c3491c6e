"""The work that runs during scripts/check upgrade, and the checks of its results."""

import contextlib
import itertools
import json
import subprocess
import threading
from collections import Counter
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from cluster import REPOSITORY, TIMEOUT, Client, Failure, is_ready, until

# Answers with its pod's name and a token of this process, which it also appends to its volume.
SERVER = """
import os, socket, sys
identity = socket.gethostname() + ' ' + os.urandom(8).hex() + '\\n'
with open('/data/starts', 'a') as file:
    file.write(identity)
listener = socket.create_server((sys.argv[1], 8080))
while True:
    try:
        with listener.accept()[0] as peer:
            peer.sendall(identity.encode())
    except ConnectionError:
        pass
"""
LEAF = "sed s/^/done-/"
#: Has the libraries that the Python client needs.
PYTHON = REPOSITORY / ".build/pytest/bin/python"
PYTHON_USER = """
import sys, coterie
with coterie.connect(sys.argv[1], token=open("cluster.key").read().strip()) as cluster:
    with coterie.Executor(2, cluster=cluster) as pool:
        print(*pool.map(lambda number: number * number, range(5)))
        print(*pool.map(bytes.count, [b"abb" * 2_000_000] * 3, b"abc"))
    print(*cluster.map(abs, [-1, -2]).values())
    print(cluster.submit("tr a-z A-Z", input="a\\nb\\n", lines=1).result(), end="")
    cluster.queue("python").put_many(["first", "second"])
    for job in cluster.queue("python").jobs(timeout=1):
        with job:
            print(job.text)
"""


def expect_lines(what: str, found: Iterable[str], wanted: Iterable[str]) -> None:
    found, wanted = list(found), list(wanted)
    if found != wanted:
        missing, extra = Counter(wanted) - Counter(found), Counter(found) - Counter(wanted)
        detail = f"missing {list(missing)[:10]}, unexpected {list(extra)[:10]}" if missing or extra else "wrong order"
        raise Failure(f"{what}: {detail}")


class Servers:
    """Pods with a volume and a Service each. Every second one listens on its loopback address only."""

    def __init__(self) -> None:
        self.identities: dict[str, str] = {}

    def add(self, client: Client, name: str, node: str) -> None:
        host = "127.0.0.1" if len(self.identities) % 2 else "0.0.0.0"
        container = {
            "name": "app", "image": "localhost/host", "command": ["/usr/bin/python3", "-c", SERVER, host],
            "readinessProbe": {"tcpSocket": {"port": 8080}, "periodSeconds": 1, "failureThreshold": 30},
            "volumeMounts": [{"name": "data", "mountPath": "/data"}],
        }
        specs = {
            "PersistentVolumeClaim": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}},
            "Service": {"selector": {"app": name}, "ports": [{"port": 80, "targetPort": 8080}]},
            "Pod": {
                "nodeName": node, "hostname": f"{name}-pod", "containers": [container],
                "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": name}}],
            },
        }
        metadata = {"name": name, "labels": {"app": name}}
        objects = [{"apiVersion": "v1", "kind": kind, "metadata": metadata, "spec": spec} for kind, spec in specs.items()]
        client.run("apply", "--wait", "-f", "-", stdin="\n---\n".join(map(json.dumps, objects)))
        self.identities[name] = client.run("exec", name, "--", "cat", "/data/starts").strip()

    def check(self, client: Client) -> None:
        for name in self.identities:
            self.check_from(client, name)

    def check_from(self, client: Client, name: str) -> None:
        """The pod has its file, and reaches the first process of every server through that server's Service."""
        script = 'cat /data/starts; for name; do timeout 10 cat </dev/tcp/$name/80; done'

        def reaches_all() -> bool:
            answers = client.run("exec", name, "--", "bash", "-c", script, "bash", *self.identities).splitlines()
            expect_lines("answers", answers, [self.identities[name], *self.identities.values()])
            return True

        until(f"{name} reaches every Service", reaches_all)


TIMED_WORKLOADS = "\n---\n".join(json.dumps({
    "apiVersion": "apps/v1", "kind": kind, "metadata": {"name": f"timed-{kind.lower()}"},
    "spec": {"minReadySeconds": 3, **times, "selector": {"matchLabels": {"app": kind}}, "template": {"metadata": {"labels": {"app": kind}}, "spec": {
        "containers": [{"name": "app", "image": "localhost/host", "command": ["sleep", "infinity"]}]}}},
}) for kind, times in (("Deployment", {"progressDeadlineSeconds": 60}), ("StatefulSet", {}), ("DaemonSet", {})))


def check_timed_workloads(client: Client, containers: set[str]) -> None:
    client.run("apply", "--wait", "-f", "-", stdin=TIMED_WORKLOADS)
    for kind in ("deployment", "statefulset", "daemonset"):
        document = client.json("get", kind, f"timed-{kind}")
        if document["spec"].get("minReadySeconds") != 3:
            raise Failure(f"minReadySeconds of the {kind} has no effect after the upgrade")
    if restarted := containers - running_containers(client):
        raise Failure(f"the same manifests have restarted {sorted(restarted)}")
    print("ok  the same manifests with minReadySeconds restart no pod", flush=True)


def running_containers(client: Client) -> set[str]:
    """One line for each container of a ready pod outside scatter jobs. A restart or a move changes it."""
    return {
        f"{pod['metadata']['name']}/{status['name']} uid {pod['metadata']['uid']} on {pod['spec']['nodeName']}, "
        f"{status['restartCount']} restarts, since {status['state']['running']['startedAt']}"
        for pod in client.json("get", "pods")["items"]
        if is_ready(pod) and not pod["metadata"]["name"].startswith("gather-")
        for status in pod["status"]["containerStatuses"]
    }


def check_scatter(client: Client, other: Client, label: str) -> None:
    """An attached job with a shipped file and a merge, and a detached job whose result the other client fetches."""
    lines = [f"{label}-{number}" for number in range(24)]
    text, wanted = "\n".join(lines) + "\n", [f"done-{line}" for line in lines]
    (client.directory / "step.sh").write_text(LEAF)
    output = client.run("scatter", "--lines", "2", "--file", "step.sh", "--leaf", "sh step.sh", "--merge", "tac", stdin=text)
    expect_lines(f"attached scatter {label}", output.splitlines(), reversed(wanted))
    job = client.run("scatter", "--args", "--leaf", 'echo "done-$1"', "--detach", stdin=text).strip()
    expect_lines(f"detached scatter {label}", other.run("gather", "result", job).splitlines(), wanted)


def check_python(client: Client, package: Path, url: str) -> None:
    """An executor with a large value, a map, a job and a queue, with the Python client in `package`."""
    done = subprocess.run(
        [PYTHON, "-c", PYTHON_USER, url], env={"PYTHONPATH": str(package)}, cwd=client.directory,
        capture_output=True, text=True, timeout=TIMEOUT, check=False,
    )
    if done.returncode != 0:
        raise Failure(f"the Python client failed through {url}: {done.stderr}")
    wanted = ["0 1 4 9 16", "2000000 4000000 0", "1 2", "A", "B", "first", "second"]
    expect_lines(f"the Python client through {url}", done.stdout.splitlines(), wanted)


def check_old_job(old: Client) -> None:
    """An old client's detached job runs at the new feature level, and that client fetches its result."""
    job = old.run("scatter", "--lines", "1", "--leaf", LEAF, "--detach", stdin="a\nb\n").strip()
    old.run("gather", "wait", job)
    expect_lines("the old client's job", old.run("gather", "result", job).splitlines(), ["done-a", "done-b"])


def check_retry(client: Client, name: str) -> None:
    """The retry has another command, so its output shows which shards ran again."""
    leaf = '[ "$1" != b ] || exit 65; echo "first-$1"'
    output = client.run("scatter", "--name", name, "--args", "--leaf", leaf, stdin="a\nb\nc\n", code=7)
    expect_lines("the job with a failed shard", output.splitlines(), ["first-a", "first-c"])
    output = client.run("gather", "retry", name, "--leaf", 'echo "second-$1"')
    expect_lines("the retried job", output.splitlines(), ["first-a", "second-b", "first-c"])


def put_jobs(client: Client, tube: str, bodies: list[str]) -> list[str]:
    """Returns `ID BODY` for each job, as `worker` records it."""
    ids = client.json("queue", "put", tube, "--lines", stdin="\n".join(bodies) + "\n")["ids"]
    return [f"{job} {body}" for job, body in zip(ids, bodies, strict=True)]


def worker(client: Client, tube: str) -> contextlib.AbstractContextManager[subprocess.Popen[bytes]]:
    script = 'read -r body <"$WORK_ITEM_FILE"; echo "$COTERIE_ITEM $body" >>"$0"'
    return client.running(tube, "work", tube, "--", "sh", "-c", script, str(client.directory / f"{tube}.done"))


def finished_jobs(client: Client, tube: str) -> list[str]:
    def is_empty() -> bool:
        rows = [row for row in client.json("queue", "list")["tubes"] if row["name"] == tube]
        return not any(row[state] for row in rows for state in ("ready", "reserved", "delayed"))

    until(f"the queue {tube} is empty", is_empty)
    return (client.directory / f"{tube}.done").read_text().splitlines()


class Stream:
    """Feeds a queue and one scatter job from a thread, so that both are busy during every restart."""

    def __init__(self, client: Client, tube: str, scatter: subprocess.Popen[bytes], pool: ThreadPoolExecutor) -> None:
        self.client = client
        self.tube = tube
        self.scatter = scatter
        self.jobs: list[str] = []
        self.lines: list[str] = []
        self.stopping = threading.Event()
        self.feeder = pool.submit(self.feed)

    def feed(self) -> None:
        assert self.scatter.stdin is not None
        # The exit code tells why the pipe broke.
        with contextlib.suppress(BrokenPipeError), self.scatter.stdin as pipe:
            for batch in itertools.count():
                self.jobs += put_jobs(self.client, self.tube, [f"job-{batch}-{number}" for number in range(5)])
                self.lines.append(f"line-{batch}")
                pipe.write(f"line-{batch}\n".encode())
                pipe.flush()
                if self.stopping.wait(0.3):
                    return

    def results(self) -> list[str]:
        return (self.client.directory / f"{self.tube}-scatter.out").read_text().splitlines()

    def check_progress(self) -> None:
        fed = len(self.lines)
        until("the running scatter answers new input", lambda: self.feeder.done() or len(self.results()) > fed)
        if self.scatter.poll() is not None:
            raise Failure(f"the running scatter ended early with {self.scatter.returncode}")
        if self.feeder.done():
            self.feeder.result()

    def finish(self) -> str:
        self.stopping.set()
        self.feeder.result()
        if self.scatter.wait(TIMEOUT) != 0:
            raise Failure(f"the running scatter ended with {self.scatter.returncode}")
        expect_lines("the running scatter", self.results(), (f"done-{line}" for line in self.lines))
        # Delivery is at least once.
        done = finished_jobs(self.client, self.tube)
        expect_lines("queue jobs", sorted(set(done)), sorted(self.jobs))
        return f"{len(self.lines)} shards in order, {len(self.jobs)} queue jobs ({len(done) - len(self.jobs)} repeated)"


@contextlib.contextmanager
def streaming(client: Client, tube: str) -> Iterator[Stream]:
    with (
        ThreadPoolExecutor(1) as pool,
        worker(client, tube),
        client.running(f"{tube}-scatter", "scatter", "--lines", "1", "--leaf", LEAF, stdin=subprocess.PIPE) as scatter,
    ):
        stream = Stream(client, tube, scatter, pool)
        try:
            yield stream
        finally:
            stream.stopping.set()
