"""Manifests for scripts/check kubernetes that use the options of the patterns which the examples in cluster-configs do not."""

import json
from typing import Any

OWN = "coterie.internal/v1alpha1"


def document(version: str, kind: str, name: str, spec: dict[str, Any]) -> str:
    return json.dumps({"apiVersion": version, "kind": kind, "metadata": {"name": name}, "spec": spec})


def with_helper(name: str, helper: list[str], script: str) -> str:
    """A pod with a supplied container and an application, which share /data and /out."""
    mounts = [{"name": volume, "mountPath": "/" + volume} for volume in ("data", "out")]
    return document("v1", "Pod", name, {
        "terminationGracePeriodSeconds": 2, "volumes": [{"name": mount["name"], "emptyDir": {}} for mount in mounts],
        "initContainers": [{"name": "helper", "image": "localhost/host", "restartPolicy": "Always", "command": ["coterie", *helper],
                            "volumeMounts": mounts}],
        "containers": [{"name": "app", "image": "localhost/host", "command": ["sh", "-c", script], "volumeMounts": mounts}]})


def work_queue(**fields: int) -> str:
    return document(OWN, "WorkQueue", "mixed", {"queues": ["mail", "sms"], "workers": 1, "image": "localhost/host",
                                                "command": ["sh", "-c", 'echo "$COTERIE_TUBE $(cat "$WORK_ITEM_FILE")"'], **fields})


REPORT = with_helper(
    "report", ["adapter", "--report", "--watch", "/data", "--out", "/out", "--from", "json", "--records", "rows", "--to", "csv",
               "--field", "id", "--field", "name=customer.name"],
    """mkdir -p /data/monday; for id in 1 2; do
         echo '{"rows":[{"id":'$id',"customer":{"name":"Acme, Inc."},"total":3}]}' > /data/monday/orders
         until grep -qs "^$id," /out/monday/orders; do sleep 1; done
       done; cat /out/monday/orders; sleep 600""")

AMBASSADOR = with_helper(
    "cache", ["ambassador", "redis", "--listen", "127.0.0.1:6379", "--master", "servers:7101", "--replica", "servers:7102",
              "--no-read-your-writes", "--max-lag", "5s"],
    "while :; do redis-cli set colour blue; redis-cli get colour; sleep 1; done")

# The server prints the request and never answers, which is enough to see what is sent.
SIDECAR = with_helper(
    "traced", ["sidecar", "logs", "--to", "otlp+http://servers:4318", "--file", "/data/*.log", "--multiline", "^[0-9]"],
    r"printf '1 failed\n  at main\n2 next\n' > /data/app.log; sleep 600")

STANDING = document(OWN, "ScatterGather", "shards", {
    "service": {"replicas": 2, "roots": 1}, "index": 2, "parallel": 1, "leaf": 'while read -r q; do echo "$COTERIE_SHARD $q"; done'})

# What Kubernetes cannot do, and a part of the reason that `expand` must give.
REFUSED = {
    "a Service for the leader": (
        document("v1", "Service", "elected", {"selector": {"app": "elected", "coterie.internal/leader": "true"}, "ports": [{"port": 80}]}),
        "no pod has the label"),
    "maxAttempts": (work_queue(maxAttempts=3), "coterie queue set 'sms' max-attempts=3"),
}
