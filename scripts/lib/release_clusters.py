"""Further clusters of a release fixture, for state that needs other settings of their nodes, or that would keep the first from settling."""

import contextlib
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from cluster import RELEASES, TIMEOUT, Client, Cluster, Failure, Node, until
from release_state import RANDOM_NUMBER, run_job, submit

WORKER_IMAGE = "tools@sha256:" + "6" * 64


def job(client: Client, name: str) -> Any:
    return client.json("gather", "show", name)


@contextlib.contextmanager
def interrupted_node(programs: Path, directory: Path) -> Iterator[Node]:
    """Two jobs have lost their clients, and that of `resumed` has returned. The pod `stalled-0` waits for an in-place update."""
    with Cluster(programs, 1, directory=directory) as cluster, contextlib.ExitStack() as stack:
        client = cluster.client()
        manifest = (RELEASES / "level-6.yaml").read_text()
        client.run("apply", "--wait", "-f", "-", stdin=manifest)
        client.run("apply", "-f", "-", stdin=manifest.replace("helper, image: localhost/host", "helper, image: localhost/missing"))
        clients = {}
        for name in ("deserted", "resumed"):
            clients[name] = client.start(name, "scatter", "--name", name, "--keep", "3650d", "--lines", "1", "--leaf", "cat", stdin=subprocess.PIPE)
            stack.callback(clients[name].kill)
            pipe = clients[name].stdin
            assert pipe
            pipe.write(b"a\nb\n")
            pipe.flush()
        until("both jobs have a result", lambda: all(job(client, name)["shards"]["successful"] for name in clients))
        clients["deserted"].kill()
        clients["resumed"].send_signal(signal.SIGSTOP)
        until("both jobs are cancelled", lambda: all(job(client, name)["state"] == "cancelled" for name in clients))
        clients["resumed"].send_signal(signal.SIGCONT)
        clients["resumed"].communicate(b"c\n", TIMEOUT)
        if clients["resumed"].returncode != 0:
            raise Failure(f"the job was not resumed: {(directory / 'resumed.log').read_text()}")
        yield cluster.nodes[0]


@contextlib.contextmanager
def crowded_node(programs: Path, directory: Path) -> Iterator[Node]:
    """A small store has released the results of `read0` for later jobs, and then handed copies to two nodes that are now off."""
    def stored_bytes() -> int:
        return sum(path.stat().st_size for path in (cluster.nodes[0].data / "content").rglob("*") if path.is_file())

    cluster = Cluster(programs, 1, directory=directory)
    cluster.nodes[0].flags += ["--job-storage", "32MiB"]
    with cluster:
        client = cluster.client()
        for number in range(8):
            client.run("scatter", "--name", f"read{number}", "--keep", "3650d", "--index", "2", "--leaf", f"yes {number}$COTERIE_SHARD | head -c 2M")
        until("results were released", lambda: any(entry.get("resultsRemoved") for entry in client.json("gather", "list")["gathers"]))
        before = stored_bytes()
        others = [cluster.add().name for _ in range(2)]
        until("copies were handed over", lambda: stored_bytes() < before - 2**20)
        cluster.kill(others)
        yield cluster.nodes[0]


@contextlib.contextmanager
def containers_node(programs: Path, directory: Path) -> Iterator[Node]:
    """A cluster of container workers, in which `pinned` was submitted before the first worker joined, and `cached` after."""
    cluster = Cluster(programs, 1, "--sandbox=none", directory=directory)
    cluster.nodes[0].flags.append("--container-workers")
    with cluster:
        client = cluster.client()
        submit(client, "pinned", "--index", "1", "--leaf", "echo early")
        worker = cluster.add("--worker", f"--worker-image={WORKER_IMAGE}")
        client.run("gather", "wait", "pinned")
        run_job(client, "cached", "--cache", "--index", "1", "--leaf", f"echo {RANDOM_NUMBER}")
        until("the jobs' pods are gone", lambda: not client.json("get", "pods")["items"])
        cluster.kill([worker.name], signal.SIGINT)
        yield cluster.nodes[0]


@contextlib.contextmanager
def scheduled_node(programs: Path, directory: Path) -> Iterator[Node]:
    """A run of the CronJob `submitter` has submitted a cached job. The node is cordoned, so the next run has to wait."""
    with Cluster(programs, 1, directory=directory) as cluster:
        client = cluster.client()
        client.run("apply", "-f", str(RELEASES / "scheduled.yaml"))
        until("a run has ended", lambda: [pod["status"]["phase"] for pod in client.json("get", "pods")["items"]] == ["Succeeded"])
        client.run("cordon", cluster.nodes[0].name)
        yield cluster.nodes[0]


LEVEL_6_NODES = {"interrupted": interrupted_node, "crowded": crowded_node, "containers": containers_node}
