"""The example queue and election through the loss of the Kubernetes node that has the Raft leader, both lease holders and a busy worker."""

import glob
import itertools
import json
import re
import statistics
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from datetime import datetime
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from kubernetes import Trial

EXAMPLES = Path(__file__).parents[2] / "cluster-configs"
QUEUE = "thumbnails"
#: The name of the election for each value of --lease.
ELECTIONS = {"coterie": "reporter", "kubernetes": "announcer"}
#: The outage outlasts the eviction of the node's pods.
OUTAGE_SECONDS = 60
#: How long the node is watched after its return: three times the elections' TTL.
RETURN_SECONDS = 15


class Line(NamedTuple):
    time: float
    pod: str
    text: str


class Put(NamedTuple):
    job: int
    start: float
    end: float
    error: str | None


class Term(NamedTuple):
    """Consecutive claims of the leadership by one pod with one fencing token."""
    pod: str
    token: int
    start: float
    end: float


def terms(lines: list[Line]) -> list[Term]:
    claims = sorted(line for line in lines if '"leader":true' in line.text)
    found = []
    for (pod, token), group in itertools.groupby(claims, lambda line: (line.pod, json.loads(line.text)["token"])):
        times = [line.time for line in group]
        found.append(Term(pod, token, times[0], times[-1]))
    return found


def overlaps(history: list[Term]) -> list[tuple[Term, Term]]:
    """A pod that still claims to lead after its successor has begun shows as a token that does not rise."""
    return [(earlier, later) for earlier, later in itertools.pairwise(history) if later.token <= earlier.token]


def example(name: str, changes: dict[str, str]) -> str:
    text = (EXAMPLES / name).read_text()
    for old, new in changes.items():
        if old not in text:
            raise RuntimeError(f"cluster-configs/{name} no longer contains {old!r}; adapt {Path(__file__).name}")
        text = text.replace(old, new)
    return text


class NodeLoss:
    """One outage. `trial` has a namespace of its own, in which the members run."""

    def __init__(self, trial: "Trial", image: str) -> None:
        self.trial: Trial = trial
        self.image: str = image
        self.victim: str = self.leader_node()
        self.survivors: list[str] = [name for name in trial.cluster.nodes if name != self.victim]
        self.puts: list[Put] = []
        self.seen: set[Line] = set()

    def run(self, name: str, fail: Callable[[str], None], repair: Callable[[str], None]) -> None:
        holders = self.deploy()
        with self.producing():
            self.require("the first jobs", lambda: len(self.done()) >= 10)
            if self.leader_node() != self.victim or self.holders() != holders:
                raise RuntimeError(f"a leadership left {self.victim} before the fault")
            failed = time.time()
            fail(self.victim)
            try:
                self.watch(OUTAGE_SECONDS)
                # The jobs that the lost worker had reserved must be done without it.
                early = self.acknowledged()
                is_drained = self.trial.until(lambda: early <= self.done().keys(), 120, 1) is not None
            finally:
                repaired = time.time()
                self.collect()
                repair(self.victim)
            self.require("the member's return", lambda: self.ready("statefulset/coterie") == 3)
            self.trial.say(f"{name}: the member returns", True, seconds=round(time.time() - repaired, 1))
            self.watch(RETURN_SECONDS)
        self.trial.until(lambda: self.acknowledged() <= self.done().keys(), 120, 1)
        self.judge_queue(name, failed, repaired, is_drained)
        for lease, election in ELECTIONS.items():
            self.judge_election(f"{name}: election, --lease {lease}", terms(self.lines(election)), holders[election], failed, repaired)

    def deploy(self) -> dict[str, str]:
        """Starts one pod of each example on the victim, where it wins its election, and then two elsewhere. Returns the holders."""
        deployments = [f"deployment/{name}" for name in (QUEUE, *ELECTIONS.values())]
        with self.cordoned(self.survivors):
            # Jobs take a while, so that the fault interrupts some.
            self.apply(example("work-queue.yaml", {"workers: 3": "workers: 1", 'echo "$GREETING': 'sleep 2; echo "$GREETING'}))
            for lease, election in ELECTIONS.items():
                # The application asks more often, and prints the answer, which has the token.
                changes = {"replicas: 3": "replicas: 1", "reporter": election, "grep -q": "grep", "sleep 1": "sleep 0.2"}
                self.apply(example("leader-election.yaml", changes), "--lease", lease)
            self.require("the first pods", lambda: len(self.holders()) == len(ELECTIONS) and self.ready(deployments[0]) == 1)
        holders = self.holders()
        with self.cordoned([self.victim]):
            self.trial.kubectl("scale", "--replicas=3", *deployments)
            self.require("the other pods", lambda: all(self.ready(name) == 3 for name in deployments))
        return holders

    def apply(self, manifest: str, *options: str) -> None:
        objects = self.trial.coterie("expand", "--for", "kubernetes", "--image", self.image, *options, "-f", "-", input=manifest)
        self.trial.kubectl("apply", "-f", "-", input=objects)

    @contextmanager
    def cordoned(self, nodes: list[str]) -> Iterator[None]:
        self.trial.kubectl("cordon", *nodes)
        try:
            yield
        finally:
            self.trial.kubectl("uncordon", *nodes)

    @contextmanager
    def producing(self) -> Iterator[None]:
        """Puts jobs through the Services that `expand` names, from a surviving node, each with a new client."""
        cluster, stop = self.trial.cluster, threading.Event()
        key = cluster.secret_file("producer.key", self.field("secret/coterie-key", ".data.key"))
        address = ",".join(f"{name}.{self.trial.namespace}.svc.cluster.local:7630" for name in ("coterie-nodes", "coterie"))

        def produce() -> None:
            while not stop.wait(0.4):
                job, start = len(self.puts), time.time()
                done = cluster.nodes[self.survivors[0]].execute(cluster.program, "queue", "put", QUEUE, "--address", address, "--key-file", key,
                                                                input=str(job), check=False)
                self.puts.append(Put(job, start, time.time(), done.stderr if done.returncode else None))

        with ThreadPoolExecutor(1) as pool:
            producer = pool.submit(produce)
            try:
                yield
            finally:
                stop.set()
                producer.result()

    def field(self, name: str, path: str) -> str:
        return str(self.trial.kubectl("get", name, "-o", f"jsonpath={{{path}}}"))

    def ready(self, name: str) -> int:
        return int(self.field(name, ".status.readyReplicas") or 0)

    def leader_node(self) -> str:
        return self.field("pod/" + json.loads(self.trial.coterie("leader", "--json"))["name"], ".spec.nodeName")

    def require(self, what: str, test: Callable[[], bool]) -> None:
        def holds() -> bool:
            self.collect()
            return test()

        if self.trial.until(holds, 180, 0.5) is None:
            raise RuntimeError(f"{what}: not within 180 s")

    def watch(self, seconds: int) -> None:
        for _ in range(seconds):
            time.sleep(1)
            self.collect()

    def collect(self) -> None:
        """Reads the logs from the nodes' disks, which needs no link, and keeps them, because a kubelet removes those of evicted pods."""
        for node, container in itertools.product(self.trial.cluster.nodes.values(), ("app", "worker")):
            for path in glob.glob(f"{node.pod_logs}/{self.trial.namespace}_*/{container}/*.log"):
                pod = Path(path).parents[1].name.split("_")[1]
                with suppress(FileNotFoundError):
                    for stamp, text in re.findall(r"(?m)^(\S+) std\w+ F (.*)\n", Path(path).read_text()):
                        self.seen.add(Line(datetime.fromisoformat(stamp).timestamp(), pod, text))

    def lines(self, deployment: str) -> list[Line]:
        self.collect()
        return sorted(line for line in self.seen if line.pod.startswith(deployment + "-"))

    def holders(self) -> dict[str, str]:
        return {election: history[-1].pod for election in ELECTIONS.values() if (history := terms(self.lines(election)))}

    def acknowledged(self) -> set[int]:
        return {put.job for put in self.puts if put.error is None}

    def done(self) -> dict[int, list[float]]:
        """The times at which each job was done."""
        times: dict[int, list[float]] = {}
        for line in self.lines(QUEUE):
            if match := re.search(rf"item \d+ of {QUEUE}: (\d+)$", line.text):
                times.setdefault(int(match[1]), []).append(line.time)
        return times

    def judge_queue(self, name: str, failed: float, repaired: float, is_drained: bool) -> None:
        done = self.done()
        lost = sorted(self.acknowledged() - done.keys())
        errors = [put.error for put in self.puts if put.error is not None]
        during = [put for put in self.puts if failed < put.start < repaired and put.error is None and put.job in done]
        if not during:
            self.trial.say(f"{name}: queue", False, error="no job was put and done during the outage", lost=lost, firstErrors=errors[:3])
            return
        waits = [put.end - put.start for put in during]
        earlier = [done[put.job][-1] for put in self.puts if put.start <= failed and put.job in done]
        self.trial.say(f"{name}: queue", is_drained and not lost and not errors, acknowledged=len(self.acknowledged()), lost=lost, doneDuringOutage=is_drained,
                       repeated=sum(len(times) > 1 for times in done.values()), failedPuts=len(errors), firstErrors=errors[:3],
                       nextPutSeconds=round(during[0].end - failed, 1), nextJobSeconds=round(min(done[put.job][0] for put in during) - failed, 1),
                       interruptedJobsSeconds=round(max(earlier) - failed, 1),
                       putsDuringOutage={"count": len(waits), "overOneSecond": sum(wait > 1 for wait in waits),
                                         "medianSeconds": round(statistics.median(waits), 2), "longestSeconds": round(max(waits), 1)})

    def judge_election(self, name: str, history: list[Term], holder: str, failed: float, repaired: float) -> None:
        successor = next((term for term in history if term.pod != holder and failed < term.start < repaired), None)
        works = successor is not None and history[-1].end > repaired + RETURN_SECONDS and not overlaps(history)
        self.trial.say(name, works, nextLeaderSeconds=round(successor.start - failed, 1) if successor else None,
                       tokens=[term.token for term in history], overlaps=overlaps(history)[:3],
                       secondsBetweenLeaders=[round(later.start - earlier.end, 1) for earlier, later in itertools.pairwise(history)])
