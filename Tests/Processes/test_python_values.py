"""The large values of Python calls reach workers in every kind of pod, where no call can change them for another."""

import subprocess

import pytest
from cluster import TIMEOUT
from test_pod_environment import alices_cluster
from test_python_workers import PYTHON, import_python_image, library

CALLS = """
import coterie, sys
def change(data, index):
    data[index] += 1
    return sum(data[:10])
with coterie.Executor(2, **eval(sys.argv[1])) as pool:
    print(*pool.map(change, [bytearray(b"\\1" * 6_000_000)] * 6, range(6)))
"""


@pytest.mark.parametrize("place", ["image", "rootless", "no sandbox", "here"])
def test_calls_get_their_own_copies(new_cluster, place):
    flags = ["--sandbox", "none"] if place == "no sandbox" else []
    cluster = alices_cluster(new_cluster) if place in ("rootless", "here") else new_cluster(1, *flags)
    cluster.has_http = True
    cluster.flags += ["--shared-dir", str(library(cluster))] if place == "here" else []
    with cluster:
        options = {"image": import_python_image(cluster)} if place == "image" else {"here": str(library(cluster))} if place == "here" else {}
        environment = {"PYTHONPATH": str(library(cluster)), "COTERIE_KEY_FILE": str(cluster.key), "HOME": str(cluster.directory),
                       "COTERIE_URL": f"http://127.0.0.1:{cluster.nodes[0].http_port}"}
        done = subprocess.run([PYTHON, "-c", CALLS, repr(options)], env=environment, cwd=cluster.directory, capture_output=True, text=True,
                              timeout=TIMEOUT, check=False)
        assert (done.stdout, done.stderr) == ("11 11 11 11 11 11\n", ""), done.stderr
