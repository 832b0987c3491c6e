"""Gates of the nodes' cache of shipped files."""

import os
from pathlib import Path

import hosts
from bench.rows import Limit, Row
from cluster import Cluster, until

from engine_gates.common import await_no_pods, laptop, shell, traffic

SIZE = 20_000_000
LEAVES = 8


def gate_shipped_file(binaries: Path) -> list[Row]:
    """A shipped file reaches a node once and is kept once, however many leaves use it."""
    with Cluster(binaries, 3, "--cores", str(LEAVES), hosts=True) as cluster:
        client = cluster["h1"].client
        (cluster.directory / "model").write_bytes(os.urandom(SIZE))

        def stored(name: str) -> int:
            return int(hosts.run(["sh", "-c", 'du -s --block-size=1 "$0" 2>/dev/null || true', str(cluster[name].data)]).split()[0])

        def run(job: str) -> tuple[float, float]:
            """The most copies that a node receives, and has on its disk, once all leaves have the file."""
            before = {name: traffic(cluster, name)[0] for name in cluster.names}
            count = LEAVES * len(cluster.names)
            shell(client, f"coterie scatter --name {job} --detach --file model --index {count} --parallel {count} "
                          "--leaf 'cksum model > /tmp/read; sleep 1000'")
            until("all shards have read the file",
                  lambda: len(list(cluster.directory.glob("h?/pods/*/containers/leaf/tmp/read"))) == count)
            received = max(traffic(cluster, name)[0] - before[name] for name in cluster.names)
            kept = max(stored(name) - empty[name] for name in cluster.names)
            client.run("gather", "cancel", job)
            await_no_pods(client)
            until("the pods' files are gone", lambda: not list(cluster.directory.glob("h?/pods/*/containers/leaf")))
            return received / SIZE, kept / SIZE

        empty = {name: stored(name) for name in cluster.names}
        (received, kept), (again, kept_again) = run("first"), run("second")
    return [
        Limit("a shipped file: copies that a node receives", received, most=1.3),
        Limit("a shipped file: copies on a node's disk", max(kept, kept_again), most=2.5),
        Limit("a shipped file in a second job: copies that a node receives", again, most=0.1),
    ]


def gate_remote_client(binaries: Path) -> list[Row]:
    """A shipped file from a client that is not on a node. Its node receives the upload, and then the stripes that it did not keep."""
    with Cluster(binaries, 4, "--cores", "2", hosts=True) as cluster, laptop(cluster) as client:
        (cluster.directory / "model").write_bytes(os.urandom(SIZE))
        before = {name: traffic(cluster, name)[0] for name in cluster.names}
        # The root counts when the job's pods are spread, so four leaves can miss its host.
        shell(client, "coterie scatter --name j --detach --file model --index 8 --parallel 8 --leaf 'cksum model > /tmp/read; sleep 1000'")
        until("all hosts have read the file", lambda: all(list(node.data.glob("pods/*/containers/leaf/tmp/read")) for node in cluster.nodes))
        own, *others = ((traffic(cluster, name)[0] - before[name]) / SIZE for name in cluster.names)
    return [
        Row("a shipped file from another host: copies that the client's node receives", own, most=1.3),
        Limit("a shipped file from another host: copies that another node receives", max(others), most=1.3),
    ]
