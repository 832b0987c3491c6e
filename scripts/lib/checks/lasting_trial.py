"""All kinds of work on one cluster, under a fault that stays."""

import contextlib
import time
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

from checks.lasting_cluster import PEER, THIRD, VICTIM, LastingCluster
from checks.lasting_faults import Fault, unhealthy
from checks.lasting_load import Job, Queue, Service, Singleton, Worker, attached_job, takes_lock
from checks.lasting_watch import Gate, watch
from cluster import TIMEOUT, Failure, until

#: In seconds. The lease and the grace are the agent's defaults.
RESUME, NAMING, LEASE, GRACE, MARGIN = 15, 60, 30, 60, 30
#: For each role of the victim, the leader and the node of the running job's root.
ROLES = {"leader": (VICTIM, THIRD), "follower": (PEER, PEER), "root": (THIRD, VICTIM)}


class Trial:
    def __init__(self, cluster: LastingCluster, fault: Fault) -> None:
        self.cluster, self.fault = cluster, fault
        self.queue, self.service, self.singleton, self.worker = Queue(cluster), Service(cluster), Singleton(cluster), Worker(cluster)
        self.misses: list[str] = []
        for name in cluster.names:
            until(f"the Service answers on {name}", partial(self.service.answers, name))
        until("the worker works", self.worker.has_worked)

    @contextlib.contextmanager
    def running_job(self, root: str) -> Iterator[Job]:
        with contextlib.ExitStack() as stack:
            with self.cluster.placing_on(root):
                job = stack.enter_context(attached_job(self.cluster, "running", shards=18, sleep=2))
                self.cluster.await_pods("gather-running-root", root)
            self.cluster.await_pods("gather-running-leaf", *self.cluster.names)
            yield job

    def is_named(self, name: str) -> bool:
        status = self.cluster.status(name)
        if len(names := unhealthy(status)) > 1:
            self.misses.append(f"{name} listed {' and '.join(names)} as unhealthy")
        return self.fault.is_named(status)

    def gates(self, jobs: list[Job]) -> list[Gate]:
        sound = self.fault.sound
        return [
            *(Gate(f"puts@{name}", partial(self.queue.put, name), RESUME, pause=0.5) for name in sound),
            *(Gate(f"lock@{name}", partial(takes_lock, self.cluster, name), RESUME) for name in sound),
            *(Gate(f"service@{name}", partial(self.service.answers, name), NAMING, pause=2) for name in sound),
            *(Gate(f"named@{name}", partial(self.is_named, name), NAMING, pause=2, is_deadline=True) for name in sound),
            *(Gate(f"{job.name}-job", job.has_ended, GRACE + MARGIN, pause=0.2) for job in jobs),
            Gate("singleton", self.singleton.is_running, LEASE + MARGIN, pause=0.2, is_deadline=True),
            Gate("worker", self.worker.has_worked, GRACE + MARGIN, is_deadline=True),
        ]

    def expect(self, check: Callable[[], object]) -> None:
        try:
            check()
        except Failure as error:
            self.misses.append(str(error))

    def is_healed(self) -> bool:
        time.sleep(1)
        # The queue of the puts has no worker on purpose.
        return all(status and not unhealthy(status) and status["toleratedFailures"] == 1
                   and all(item["object"]["name"] == self.queue.tube for item in status["problems"]["items"])
                   for status in map(self.cluster.status, self.cluster.names))

    def run(self, role: str) -> str:
        leader, root = ROLES[role]
        self.cluster.lead(leader)
        with self.running_job(root) as running:
            # A busy machine may have caused an election since.
            self.cluster.lead(leader)
            if running.has_ended():
                raise Failure("the job ended before the fault")
            with self.fault.strike(self.cluster), attached_job(self.cluster, "new") as new:
                gates = self.gates([running, new])
                # Before its lease has ended, even a stranded singleton runs.
                missed = watch(gates, LEASE + MARGIN)
                self.misses += missed
                for job in filter(Job.has_ended, (running, new)):
                    self.expect(job.verify)
                if self.misses:
                    self.cluster.describe("during-the-fault")
        times = ", ".join(map(str, gates))
        if self.fault.heals:
            began = time.monotonic()
            self.expect(lambda: until("the problems go away", self.is_healed))
            times += f", healed {time.monotonic() - began:.1f}"
        self.expect(self.queue.verify)
        self.expect(self.singleton.verify)
        if self.misses:
            raise Failure(f"{'; '.join(dict.fromkeys(self.misses))} | {times}")
        return f"{times}; {len(self.queue.acknowledged)} puts kept"


def one_fault(programs: Path, fault: Fault, role: str) -> str:
    with LastingCluster(programs, with_disk=fault.needs_disk) as cluster:
        return Trial(cluster, fault).run(role)


def small_packets_everywhere(programs: Path) -> str:
    began = time.monotonic()
    with LastingCluster(programs, small_packets=True) as cluster, attached_job(cluster, "new") as job:
        started = time.monotonic() - began
        queue = Queue(cluster)
        gates = [Gate(f"puts@{name}", partial(queue.put, name), TIMEOUT) for name in cluster.names]
        gates.append(Gate("puts@client", lambda: cluster.remote.run("queue", "put", "remote", stdin="x" * 2000), TIMEOUT))
        if not (misses := watch(gates, 0)):
            service = Service(cluster)
            # A tunnel needs time to notice its stall.
            later = [Gate(f"service@{name}", partial(service.answers, name, MARGIN), TIMEOUT) for name in cluster.names]
            later.append(Gate("job", job.has_ended, TIMEOUT, pause=0.2))
            misses, gates = watch(later, 0), gates + later
        times = f"start {started:.1f}, {', '.join(map(str, gates))}"
        if misses:
            raise Failure(f"{'; '.join(misses)} | {times}")
        job.verify()
        queue.verify()
        until("no node is given up", lambda: cluster[THIRD].client.json("status")["toleratedFailures"] == 1)
        return times
