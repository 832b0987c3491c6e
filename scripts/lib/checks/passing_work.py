"""One long process of each kind on every host. They only sleep, so that several clusters can share a small machine."""

import contextlib
import json
import secrets
import time
from pathlib import Path
from typing import Any

from checks.chaos_grace import REPORT_SECONDS
from checks.lasting_cluster import THIRD, VICTIM, LastingCluster
from cluster import Failure, until

#: `tied` is a replica that fits only on the victim, and `init` a Job's pod there that is still in its init container.
KINDS = ("shard", "job", "singleton", "tied", "init")


class LongWork:
    def __init__(self, cluster: LastingCluster) -> None:
        self.cluster = cluster
        #: The argument of `sleep` tells each kind, and this cluster's processes from those of others.
        self.seconds = {kind: str(10**6 + secrets.randbelow(10**8)) for kind in KINDS}
        count = len(cluster.names)
        with cluster.placing_on(VICTIM):
            self.apply("Job", "init", {}, restartPolicy="Never", initContainers=[self.container("init") | {"name": "first"}])
            until("the init container runs", self.processes)
        self.apply("Job", "job", {"parallelism": count, "completions": count}, restartPolicy="Never")
        self.apply("StatefulSet", "singleton", {"replicas": count, "podManagementPolicy": "Parallel"})
        self.apply("Deployment", "tied", {"replicas": 1}, nodeSelector={"kubernetes.io/hostname": VICTIM})
        cluster.client().run("scatter", "--detach", "--name", "long", "--index", str(count), "--leaf", f"sleep {self.seconds['shard']}")
        for prefix in ("job", "singleton", "gather-long-leaf"):
            cluster.await_pods(prefix, *cluster.names)
        until("all processes run", lambda: len(self.processes()) == 3 * count + 2)
        time.sleep(REPORT_SECONDS)
        self.first = self.processes()

    def container(self, name: str) -> dict[str, Any]:
        return {"name": "main", "image": "localhost/host", "command": ["sleep", self.seconds[name]]}

    def apply(self, kind: str, name: str, spec: dict[str, Any], **pod: Any) -> None:
        template = {"metadata": {"labels": {"app": name}}, "spec": {"containers": [self.container(name)], **pod}}
        selector = {} if kind == "Job" else {"selector": {"matchLabels": {"app": name}}}
        self.cluster.apply("batch/v1" if kind == "Job" else "apps/v1", kind, name, {"template": template, **selector, **spec})

    def processes(self) -> dict[str, str]:
        """The kind of each process, by its id."""
        kinds = {f"sleep\0{seconds}\0".encode(): kind for kind, seconds in self.seconds.items()}
        found = {}
        for file in Path("/proc").glob("[0-9]*/cmdline"):
            with contextlib.suppress(OSError, KeyError):
                found[file.parent.name] = kinds[file.read_bytes()]
        return found

    def ended(self) -> list[str]:
        present = self.processes()
        return sorted(kind for pid, kind in self.first.items() if pid not in present)

    def evictions(self) -> dict[str, str]:
        """Why the cluster has ended each pod."""
        events = map(json.loads, self.cluster[THIRD].client.run("--json", "events").splitlines())
        return {event["subject"]["name"]: event["subject"]["message"] for event in events if event["kind"] == "pod.evict"}

    def verify(self, *, are_leases_lost: bool = False) -> str:
        """Returns what has survived."""
        ended = self.ended()
        if wrong := [kind for kind in ended if kind != "singleton" or not are_leases_lost]:
            raise Failure(f"ENDED: {', '.join(wrong)}; evicted: {self.evictions()}")
        until("no work runs twice, and all of it runs", lambda: sorted(self.processes().values()) == sorted(self.first.values()))
        return f"{len(self.first) - len(ended)} of {len(self.first)} processes kept" + "; the others lost their leases" * bool(ended)
