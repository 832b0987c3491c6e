"""A small manifest cannot make an agent build a huge pod."""

import json
import resource
from pathlib import Path

import pytest
from cluster import until


def manifest(first, doublings):
    env = [{"name": "V0", "value": first}] + [{"name": f"V{n + 1}", "value": f"$(V{n})$(V{n})"} for n in range(doublings)]
    container = {"name": "c", "image": "localhost/host", "command": ["sh", "-c", f"printf %s $(V{doublings}) | wc -c"], "env": env}
    return json.dumps({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p"}, "spec": {"restartPolicy": "Never", "containers": [container]}})


def test_apply_refuses_what_expands_too_far_and_delete_accepts_it(new_cluster):
    with new_cluster(1) as cluster:
        client = cluster.client()
        for flags in ([], ["--dry-run"]):
            done = client.attempt("apply", *flags, "-f", "-", stdin=manifest("0123456789abcdef", 13))
            assert done.returncode == 2 and "the variable V13 expands to 131076 bytes" in done.stderr, done.stderr
        client.run("apply", "-f", "-", stdin=manifest("0123456789abcdef", 12))
        until("the pod prints", lambda: client.attempt("logs", "p").stdout == "65536\n")
        assert "deleted" in client.run("delete", "-f", "-", stdin=manifest("0123456789abcdef", 40))


def test_a_node_refuses_what_only_its_own_variables_make_too_large(new_cluster):
    with new_cluster(1) as cluster:
        client = cluster.client()
        client.run("apply", "-f", "-", stdin=manifest("$(PATH)", 14))
        status = until("the pod fails", lambda: (found := client.json("get", "pod", "p")["status"])["phase"] == "Failed" and found)
        assert "but Linux passes less than 128 KiB" in status["message"]


@pytest.mark.parametrize("use", ["variables", "prefixes", "files"])
def test_a_config_map_that_grows_is_not_copied_for_each_use(new_cluster, use):
    def config(value):
        return json.dumps({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "m"}, "data": {"k": value}})

    container, volumes = {"name": "c", "image": "localhost/host", "command": ["true"]}, []
    if use == "variables":
        container["env"] = [{"name": f"V{n}", "valueFrom": {"configMapKeyRef": {"name": "m", "key": "k"}}} for n in range(900)]
    elif use == "prefixes":
        container["envFrom"] = [{"prefix": f"V{n}", "configMapRef": {"name": "m"}} for n in range(900)]
    else:
        volumes = [{"name": "v", "configMap": {"name": "m", "items": [{"key": "k", "path": f"f{n}"} for n in range(900)]}}]
    template = {"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [container], "volumes": volumes}}
    deployment = {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "d"},
                  "spec": {"replicas": 0, "selector": {"matchLabels": {"a": "b"}}, "template": template}}
    with new_cluster(1) as cluster:
        client, agent = cluster.client(), cluster["n0"].process.pid
        client.run("apply", "-f", "-", stdin=config("x") + "\n---\n" + json.dumps(deployment))
        room = int(Path(f"/proc/{agent}/statm").read_text().split()[0]) * resource.getpagesize() + (400 << 20)
        resource.prlimit(agent, resource.RLIMIT_AS, (room, room))
        done = client.attempt("apply", "-f", "-", stdin=config("x" * 900_000))
        assert "has more than 1048576 bytes" in done.stderr and cluster["n0"].is_running, done.stderr
