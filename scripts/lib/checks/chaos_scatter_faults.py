"""The faults of `scripts/check chaos-scatter`. Each is undone before the next begins."""

import random
import signal
import time
from collections import defaultdict
from collections.abc import Callable
from datetime import datetime

from checks.chaos_scatter_cluster import ScatterCluster
from checks.chaos_scatter_judge import Job
from checks.chaos_scatter_load import OWN_SLOTS, Load
from cluster import until
from host_faults import slow_syncs

ROOT_SHARE = 0.7


class Faults:
    def __init__(self, cluster: ScatterCluster, load: Load, seed: int) -> None:
        self.cluster = cluster
        self.load = load
        self.dice = random.Random(seed)
        self.unrepaired: set[str] = set()
        # By cause: seconds from the detection of a root's dead node to the next start of a shard.
        self.redispatch: dict[str, list[float]] = defaultdict(list)

    def pause(self, least: float, most: float) -> None:
        time.sleep(self.dice.uniform(least, most))

    def victim(self) -> str:
        """Mostly the node of a root. The number of draws is fixed, so that a seed repeats the kinds and durations."""
        aims, draw = self.dice.random() < ROOT_SHARE, self.dice.random()
        nodes = (sorted(self.cluster.roots().values()) if aims else []) or self.cluster.names
        return nodes[int(draw * len(nodes))]

    def timed_root(self) -> tuple[Job, str]:
        """A job with work left whose shards start as soon as they are dispatched, and the node of its root."""
        def find() -> tuple[Job, str] | None:
            self.load.raise_failure()
            for name, node in self.cluster.roots().items():
                job = self.load.jobs[name]
                begun = {start.shard for start in list(job.starts.values())}
                if OWN_SLOTS[0] in job.flags and "--stream-leaf" not in job.flags and 0 < len(begun) < job.shards - 6:
                    return job, node
            return None

        # The root's host stays away until the job goes on, so it must not have the only copy that a wipe has left.
        self.cluster.await_repair(self.unrepaired)
        return until("a job has a root and work left", find)

    def time_redispatch(self, cause: str, job: Job, node: str, since: float) -> str:
        """The first start that counts is one on another node after the new root was placed."""
        def first(kind: str, matches: Callable[[dict[str, object]], bool]) -> float | None:
            moments = (
                datetime.fromisoformat(event["time"]).timestamp()
                for other in self.cluster.others(node) for event in self.cluster.events(other)
                if event["kind"] == kind and matches(event["subject"]))
            return min((moment for moment in moments if moment > since), default=None)

        def is_new_root(pod: dict[str, object]) -> bool:
            return pod["name"] == f"gather-{job.name}-root" and pod["node"] not in (None, node)

        def is_over() -> bool:
            return len(job.done_at) == job.shards

        def starts(after: float) -> list[float]:
            return [start.at for start in list(job.starts.values()) if start.at > after and start.node != node]

        detected = until(f"{node} is declared dead", lambda: first("member.dead", lambda member: member["name"] == node))
        # Asking for events takes CPU time, so wait for a start first.
        until(f"{job.name} starts a shard after the death of {node}", lambda: is_over() or starts(detected))
        placed = until(f"{job.name} has a new root", lambda: first("pod.change", is_new_root) or is_over() and time.time())
        until(f"the new root of {job.name} starts a shard", lambda: is_over() or starts(placed))
        if not starts(placed):
            return node
        self.redispatch[cause].append(delay := min(starts(placed)) - detected)
        return (f"{node}: detected after {detected - since:.2f} s; from then, {job.name} has a root placed in "
                f"{placed - detected:.2f} s and dispatches in {delay:.2f} s")

    def kill_root(self) -> str:
        """a root's host is killed, and stays down until shards are dispatched again"""
        job, node = self.timed_root()
        since = time.time()
        self.cluster.kill([node], with_pods=True)
        report = self.time_redispatch("killed", job, node, since)
        self.cluster.start([node])
        return report

    def cut_root(self) -> str:
        """a root's host is cut off until a new root has worked for a while"""
        job, node = self.timed_root()
        since = time.time()
        self.cluster.cut_off(node)
        report = self.time_redispatch("cut off", job, node, since)
        self.pause(1, 3)
        self.cluster.heal()
        return report

    def restart(self, nodes: list[str], *, with_pods: bool) -> str:
        self.cluster.kill(nodes, with_pods=with_pods)
        self.pause(0, 1)
        self.cluster.start(nodes)
        return ", ".join(nodes)

    def kill_host(self) -> str:
        """an agent and its pods get SIGKILL"""
        return self.restart([self.victim()], with_pods=True)

    def kill_agent(self) -> str:
        """an agent gets SIGKILL, and its pods continue"""
        return self.restart([self.victim()], with_pods=False)

    def power_cut(self) -> str:
        """all agents and pods get SIGKILL at once"""
        return self.restart(self.cluster.names, with_pods=True)

    def freeze(self) -> str:
        """an agent is frozen for up to 3 s"""
        node = self.victim()
        self.cluster.send(node, signal.SIGSTOP)
        self.pause(0.2, 3)
        self.cluster.send(node, signal.SIGCONT)
        return node

    def partition(self) -> str:
        """a host is cut off for up to 3 s"""
        node = self.victim()
        self.cluster.cut_off(node)
        self.pause(0.2, 3)
        self.cluster.heal()
        return node

    def long_cut(self) -> str:
        """a host is cut off for 8 to 12 s, so that its running shards get their grace period"""
        node = self.victim()
        self.cluster.cut_off(node)
        self.pause(8, 12)
        self.cluster.heal()
        return node

    def slow_disk(self) -> str:
        """each sync of a host takes 200 or 400 ms"""
        node = self.victim()
        with slow_syncs([self.cluster[node].process.pid], self.dice.choice([200, 400])):
            self.pause(2, 4)
        return node

    def drain(self) -> str:
        """a node is drained, and then uncordoned"""
        node = self.victim()
        self.cluster.ask("drain", node)
        self.pause(0, 1)
        self.cluster.ask("uncordon", node)
        return node

    def finish(self) -> str:
        """a node is emptied with drain --finish, and then uncordoned"""
        node = self.victim()
        self.cluster.ask("drain", "--finish", node)
        self.cluster.ask("uncordon", node)
        return node

    def replace(self) -> str:
        """a running host is removed, and a new one with an empty disk takes its place"""
        self.cluster.await_repair(self.unrepaired)
        node = self.victim()
        self.cluster.ask("remove", node, through=self.cluster.others(node))
        self.cluster.kill([node], with_pods=True)
        self.unrepaired = self.cluster.wipe(node)
        self.cluster.start([node])
        return f"{node}: {len(self.unrepaired)} files"

    def wipe(self) -> str:
        """a host is killed and returns with an empty disk, once the previous wipe is repaired"""
        self.cluster.await_repair(self.unrepaired)
        node = self.victim()
        self.cluster.kill([node], with_pods=True)
        self.unrepaired = self.cluster.wipe(node)
        self.cluster.start([node])
        return f"{node}: {len(self.unrepaired)} files"


# Each kind, and how often it occurs in one shuffled series. The slow kinds are rare.
WEIGHTS: dict[Callable[[Faults], str], int] = {
    Faults.kill_root: 3, Faults.cut_root: 1, Faults.kill_host: 4, Faults.kill_agent: 3, Faults.power_cut: 2,
    Faults.freeze: 2, Faults.partition: 2, Faults.drain: 2, Faults.wipe: 1, Faults.long_cut: 1, Faults.slow_disk: 1,
    Faults.finish: 1, Faults.replace: 1,
}
KINDS = {fault.__name__.replace("_", "-"): fault for fault in WEIGHTS}
