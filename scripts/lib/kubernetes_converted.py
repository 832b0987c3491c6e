"""The example ScatterGather as `expand --for kubernetes` converts it: its results, and the documented use of its member and worker nodes."""

import json
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING, Any

from cluster import REPOSITORY, Failure, until
from kubernetes_jobs import EVERYDAY
from kubernetes_laptop import Laptop

if TYPE_CHECKING:
    from kubernetes import Trial

EXAMPLE: str = (REPOSITORY / "cluster-configs/scatter-gather.yaml").read_text()
COUNTS: list[str] = ["4 the", "2 dog", "2 fox", "1 brown", "1 jumps", "1 lazy", "1 over", "1 quick", "1 runs", "1 sleeps"]
WORKERS: str = "app.kubernetes.io/instance=words-leaf"
LOG_IN: str = "exec deployment/words-root -- coterie token login --role admin | coterie login --name words --address 127.0.0.1:7630 -"
#: The later shards wait for a file in their worker's pod, so that the job outlasts the faults.
GATED: str = "[ $COTERIE_SHARD -lt 3 ] || until [ -e /tmp/gate ]; do sleep 0.2; done; echo $COTERIE_SHARD"


def is_exact(log: str) -> bool:
    """A pod's log also has the client's messages."""
    return [line for line in log.splitlines() if not line.startswith("coterie: ")] == COUNTS


class Converted:
    def __init__(self, trial: "Trial", image: str) -> None:
        self.trial: Trial = trial
        self.image: str = image

    def submit(self, manifest: str) -> str:
        """Applies the converted manifest with a new Job, and returns that Job's log."""
        trial = self.trial
        objects: str = trial.coterie("expand", "--for", "kubernetes", "--image", self.image, "-f", "-", input=manifest)
        trial.kubectl("delete", "job", "words", "--ignore-not-found", "--cascade=foreground")
        trial.kubectl("apply", "--validate=strict", "-f", "-", input=objects)
        trial.kubectl("wait", "job/words", "--for=condition=Complete", "--timeout=3m", timeout=200)
        return str(trial.kubectl("logs", "job/words"))

    def results(self) -> None:
        log: str = self.submit(EXAMPLE)
        self.trial.say("scatter-gather", is_exact(log), log=log)
        first, second = (self.submit(EXAMPLE + "  cache: true\n") for _ in range(2))
        is_reused: bool = "reused 4 of 4 shards" in second and "reused 4" not in first
        self.trial.say("scatter-gather: cached", is_exact(first) and is_exact(second) and is_reused, logs=[first, second])

    def use(self) -> None:
        self.submit(EXAMPLE)
        try:
            self.from_laptop()
            self.losses()
        except Failure as error:
            self.trial.say("scatter-gather: use", False, error=str(error))
        self.trial.kubectl("scale", "deployment/words-leaf", "--replicas=0")

    def ask(self, *words: str) -> Any:
        return json.loads(self.trial.kubectl("exec", "deployment/words-root", "--", "coterie", "--json", *words))

    def await_workers(self, count: int) -> None:
        def are_there() -> bool:
            return sum(member["worker"] and member["state"] == "alive" for member in self.ask("members")["members"]) == count

        if self.trial.until(are_there, 180, 1) is None:
            raise Failure(f"not within 180 s: {count} worker nodes are alive")

    def from_laptop(self) -> None:
        laptop: Laptop = Laptop(self.trial.cluster, "words-laptop")
        laptop.prepare()
        laptop.run("printf 'pear\\nfig\\n' >a.txt; echo plum >b.txt")
        kubectl: str = f"kubectl -n {self.trial.namespace} "
        laptop.run(kubectl + "scale deployment/words-leaf --replicas 4")
        self.await_workers(4)
        with laptop.running("forward", kubectl + "port-forward deployment/words-root 7630 7631"):
            until("the ports are forwarded", lambda: "7631" in laptop.read("forward.out"))
            laptop.run(kubectl + LOG_IN)
            for name in ("standard input", "cache", "pipeline", "Python"):
                job, serial = EVERYDAY[name]
                output: str = laptop.run(job)
                self.trial.say("scatter-gather: " + name, output == laptop.run(serial), output=output)
            nodes: set[str] = set(laptop.run("coterie scatter --index 8 --leaf 'sleep 3; echo $COTERIE_NODE $PPID'").splitlines())
            self.trial.say("scatter-gather: a leaf on each worker", len(nodes) == len({line.split()[0] for line in nodes}) == 4, leaves=sorted(nodes))

    def losses(self) -> None:
        """An attached client outlasts a worker's pod and the member's, which returns with another address."""
        trial, cluster = self.trial, self.trial.cluster
        key: str = cluster.secret_file("words.key", trial.kubectl("get", "secret", "words-coterie", "-o", "jsonpath={.data.key}"))
        address: str = f"words-root.{trial.namespace}.svc.cluster.local:7630"

        def workers() -> list[str]:
            return str(trial.kubectl("get", "pods", "-l", WORKERS, "-o", "name")).split()

        def has_begun() -> bool:
            return bool(self.ask("gather", "show", "gated")["shards"]["successful"] == 3)

        with ThreadPoolExecutor(1) as threads:
            job = threads.submit(cluster.coterie, "scatter", "--address", address, "--key", key, "--name=gated", "--index=12", "--leaf", GATED,
                                 timeout=400)
            if trial.until(has_begun, 60, 1) is None:
                raise Failure("not within 60 s: the first shards are done")
            trial.kubectl("delete", workers()[0], "--grace-period=1")
            trial.kubectl("delete", "pod", "-l", "app.kubernetes.io/instance=words-root", "--grace-period=1")
            self.await_workers(4)
            for worker in workers():
                trial.kubectl("exec", worker, "-c", "leaf", "--", "touch", "/tmp/gate")
            output: str = job.result()
        trial.say("scatter-gather: a worker and the member are replaced", output == "".join(f"{n}\n" for n in range(12)), output=output)
