"""The work that must go on during a lasting fault. It mostly sleeps, so that several clusters can share a small machine."""

import contextlib
import fcntl
import secrets
import signal
from collections.abc import Iterator
from typing import Any

from checks.lasting_cluster import THIRD, VICTIM, LastingCluster
from cluster import TIMEOUT, Failure, stop, until

#: A request that hangs must not hide that the next one would succeed.
REQUEST_SECONDS = 2
NODE_PORT, PAGE_BYTES = 30080, 6000
SERVER = f"""
$SIG{{PIPE}} = "IGNORE";
$listener = IO::Socket::INET->new(LocalPort => 8080, Listen => 16, ReuseAddr => 1);
while ($client = $listener->accept) {{ print $client "x" x {PAGE_BYTES}; close $client }}
"""
WITNESS = """
cd /witness; exec 8<alive 9<alone
flock -n 9 || echo $COTERIE_NODE >> overlaps
flock -s 8; exec sleep 9999
"""


def deploy(cluster: LastingCluster, name: str, container: dict[str, Any], pod: dict[str, Any], **spec: Any) -> None:
    pod = {"terminationGracePeriodSeconds": 1, "containers": [{"name": name, "image": "localhost/host", **container}], **pod}
    template = {"metadata": {"labels": {"app": name}}, "spec": pod}
    cluster.apply("apps/v1", "Deployment", name, {"selector": {"matchLabels": {"app": name}}, "template": template, **spec})


def takes_lock(cluster: LastingCluster, name: str) -> bool:
    # A new lock each time: an attempt with an unknown outcome may hold the last one until its lease ends.
    words = ["--timeout", f"{REQUEST_SECONDS}s", "elect", f"lock-{secrets.token_hex(4)}", "--try", "--once", "--", "true"]
    return cluster[name].client.attempt(*words, seconds=2 * REQUEST_SECONDS).returncode == 0


class Queue:
    """A queue, through the queue ports of the nodes."""

    def __init__(self, cluster: LastingCluster, tube: str = "puts", seconds: float = REQUEST_SECONDS) -> None:
        self.cluster, self.tube, self.seconds = cluster, tube, seconds
        self.acknowledged: list[tuple[int, str]] = []

    def ask(self, name: str, request: str, *expected: str) -> list[str]:
        """The words of the answer, followed by its body if it has one."""
        node = self.cluster[name]
        with self.cluster.connect(name, (node.queue_ip, node.queue_port), self.seconds) as connection, connection.makefile("rb") as answers:
            connection.sendall(f"use {self.tube}\r\n{request}\r\n".encode())
            answers.readline()
            words = answers.readline().decode().split()
            if not words or words[0] not in expected:
                raise Failure(f"{name} answers {request.split()[0]} with {words}")
            return [*words, answers.read(int(words[-1])).decode()] if words[0] in ("FOUND", "OK") else words

    def put(self, name: str, size: int = 2000, delay: int = 0) -> int:
        body = secrets.token_hex(size // 2)
        job = int(self.ask(name, f"put 0 {delay} 30 {len(body)}\r\n{body}", "INSERTED")[1])
        self.acknowledged.append((job, body))
        return job

    def peek(self, job: int) -> str:
        return self.ask(THIRD, f"peek {job}", "FOUND", "NOT_FOUND")[-1]

    def verify(self) -> None:
        def stored(job: int) -> str:
            return until(f"job {job} is read", lambda: self.peek(job))

        if lost := [job for job, body in self.acknowledged if stored(job) != body]:
            raise Failure(f"acknowledged puts are LOST: {lost}")


class Worker:
    """A queue's only worker, which begins on the victim."""

    def __init__(self, cluster: LastingCluster) -> None:
        self.queue = Queue(cluster, "worker")
        self.job: int | None = None
        with cluster.placing_on(VICTIM):
            cluster.apply("coterie.internal/v1alpha1", "WorkQueue", "worker",
                          {"workers": 1, "terminationGracePeriodSeconds": 1, "image": "localhost/host", "command": ["true"]})
            cluster.await_pods("worker", VICTIM)

    def has_worked(self) -> bool:
        """Whether one more job is done."""
        self.job = self.job or self.queue.put(THIRD)
        if self.queue.peek(self.job) == "NOT_FOUND":
            self.job = None
        return self.job is None


class Singleton:
    """Begins on the victim. Its process holds file locks, so the kernel notices even a short overlap."""

    def __init__(self, cluster: LastingCluster) -> None:
        self.directory = cluster.directory / "witness"
        self.directory.mkdir()
        self.directory.chmod(0o755)
        for name in ("alive", "alone", "overlaps"):
            (self.directory / name).touch()
            (self.directory / name).chmod(0o666)
        with cluster.placing_on(VICTIM):
            deploy(cluster, "single", {"command": ["sh", "-ec", WITNESS], "volumeMounts": [{"name": "witness", "mountPath": "/witness"}]},
                   {"volumes": [{"name": "witness", "hostPath": {"path": str(self.directory)}}]}, replicas=1, strategy={"type": "Recreate"})
            cluster.await_pods("single", VICTIM)
        until("the singleton has a process", self.is_running)

    def is_running(self) -> bool:
        with open(self.directory / "alive") as file, contextlib.suppress(BlockingIOError):
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            # A child that another thread has just forked would keep the lock after the close.
            fcntl.flock(file, fcntl.LOCK_UN)
            return False
        return True

    def verify(self) -> None:
        if overlaps := (self.directory / "overlaps").read_text():
            raise Failure(f"the singleton ran TWICE at once, the second time on {overlaps.split()}")


class Service:
    """Has a pod on each node."""

    def __init__(self, cluster: LastingCluster) -> None:
        self.cluster = cluster
        cluster.apply("v1", "Service", "page",
                      {"type": "NodePort", "selector": {"app": "page"}, "ports": [{"port": 80, "targetPort": 8080, "nodePort": NODE_PORT}]})
        deploy(cluster, "page", {"command": ["perl", "-MIO::Socket::INET", "-e", SERVER]}, {}, replicas=3)
        cluster.await_pods("page", *cluster.names)

    def fetch(self, name: str, seconds: float) -> bytes:
        with self.cluster.connect(name, (self.cluster[name].ip, NODE_PORT), seconds) as connection, connection.makefile("rb") as page:
            return page.read()

    def answers(self, name: str, seconds: float = REQUEST_SECONDS) -> bool:
        """Asks several times, since one answer may come from the node's own pod."""
        return all(self.fetch(name, seconds) == b"x" * PAGE_BYTES for _ in range(6))


class Job:
    """A scatter job with an attached client on the bridge. Each shard and each result fills several packets."""

    def __init__(self, cluster: LastingCluster, name: str, shards: int, sleep: float, size: int) -> None:
        self.name, self.path = name, cluster.directory / name
        self.text = "".join(f"{secrets.token_hex(size // 2)}\n" for _ in range(shards))
        self.path.write_text(self.text)
        self.process = cluster.remote.start(name, "scatter", "--name", name, "--input", name, "--lines", "1", "--leaf", f"sleep {sleep}; tr a-f A-F")

    def has_ended(self) -> bool:
        return self.process.poll() is not None

    def verify(self, seconds: float = TIMEOUT) -> None:
        until(f"the job {self.name} ends", self.has_ended, seconds)
        if self.process.returncode != 0:
            raise Failure(f"the job {self.name} exited with {self.process.returncode}: {self.path.with_suffix('.log').read_text()[-300:]!r}")
        if self.path.with_suffix(".out").read_text() != self.text.upper():
            raise Failure(f"the job {self.name} has a WRONG result")


@contextlib.contextmanager
def attached_job(cluster: LastingCluster, name: str, shards: int = 6, sleep: float = 0.5, size: int = 8000) -> Iterator[Job]:
    job = Job(cluster, name, shards, sleep, size)
    try:
        yield job
    finally:
        # After a milder signal it would try to cancel the job, which a stalled cluster cannot do.
        stop(job.process, signal.SIGKILL)
