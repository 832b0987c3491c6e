"""The root and leaf pods that `coterie expand` prints, applied by hand."""

import json

import pytest
from cluster import until


@pytest.mark.parametrize("merge", [{}, {"merge": "cat"}], ids=["plain", "merged"])
def test_leaves_get_the_files_of_the_manifest(new_cluster, merge):
    spec = {"leaf": "sh step.sh", "lines": 1, "parallel": 2, "input": "a\nb\n", "files": {"step.sh": "sed s/^/+/"}} | merge
    manifest = {"apiVersion": "coterie.internal/v1alpha1", "kind": "ScatterGather", "metadata": {"name": "j"}, "spec": spec}
    with new_cluster(1) as cluster:
        client = cluster.client()
        client.run("apply", "-f", "-", stdin=client.run("expand", "-f", "-", stdin=json.dumps(manifest)))
        until("the root has submitted the job", lambda: client.ask("gather", "show", "j"))
        assert client.run("gather", "result", "j") == "+a\n+b\n"
