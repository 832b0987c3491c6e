"""A disk that other files fill during a job costs only its node."""

import os
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import hosts
import pytest
from cluster import REPOSITORY, TIMEOUT, isolate_mounts, until

#: Waits until the test has found this file in the node's data directory, and removed it.
AWAIT_FULL = "touch /tmp/awaits-test; while [ -e /tmp/awaits-test ]; do sleep 0.02; done; "
MAP = f"""
import coterie, os
with coterie.Executor() as pool:
    print(sum(pool.map(lambda n: os.system({AWAIT_FULL!r}) + n * n, range(30))))
"""


@pytest.fixture
def cluster(new_cluster):
    made = new_cluster(3, http=True)
    isolate_mounts()
    for node in made.nodes:
        node.data.mkdir()
        hosts.run(["mount", "-t", "tmpfs", "-o", "size=400m,mode=755", "tmpfs", str(node.data)])
        made.cleanup.callback(hosts.run, ["umount", "--lazy", str(node.data)])
    with made:
        yield made


def marks(nodes):
    return [Path(folder, "awaits-test") for node in nodes for folder, _, names in os.walk(node.data) if "awaits-test" in names]


def with_a_full_disk(cluster, words, stdin=b""):
    """Runs a client. The first node on which its job leaves a mark has a full disk from then on."""
    (folder := cluster.directory / "project").mkdir()
    environment = cluster.client().environment | {"PYTHONPATH": str(REPOSITORY / "clients/python/src"),
                                                  "COTERIE_URL": f"http://127.0.0.1:{cluster['n0'].http_port}"}
    with ThreadPoolExecutor() as pool:
        client = pool.submit(subprocess.run, words, input=stdin, cwd=folder, env=environment, capture_output=True, timeout=TIMEOUT)
        until("the job runs", lambda: client.done() or marks(cluster.nodes))
        assert not client.done(), client.result()
        with open(next(node for node in cluster.nodes if marks([node])).data / "filler", "wb") as filler:
            # The node frees room by moving its copies away.
            while not client.done():
                with pytest.raises(OSError, match="No space"):
                    while True:
                        os.write(filler.fileno(), bytes(1 << 20))
                for mark in marks(cluster.nodes):
                    mark.unlink(missing_ok=True)
                time.sleep(0.02)
    assert client.result().returncode == 0, client.result().stderr.decode()
    return client.result().stdout.decode()


def scatter(cluster, *words):
    return [cluster.programs / "coterie", "scatter", "--retries", "0", *words]


def test_shards_move_without_using_a_retry(cluster):
    lines = (b"x" * 1_500_000 + b"\n") * 12
    assert with_a_full_disk(cluster, scatter(cluster, "--lines", "1", "--leaf", AWAIT_FULL + "wc -c"), lines) == "1500001\n" * 12


def test_a_merge_moves(cluster):
    assert with_a_full_disk(cluster, scatter(cluster, "--index", "3", "--leaf", "echo a", "--merge", AWAIT_FULL + "wc -l")) == "3\n"


def test_python_calls_move(cluster):
    assert with_a_full_disk(cluster, [sys.executable, "-c", MAP]) == f"{sum(n * n for n in range(30))}\n"
