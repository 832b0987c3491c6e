"""Checks on three and five hosts that a fault which passes ends no shard, Job pod or singleton. Needs root.

Each case has a cluster of its own, with the default grace period and leases. A fault of one host strikes h1, while h3 leads.
The case `alert` runs Prometheus with the supplied rules.
Exit codes: 0 all cases passed, 1 some did not, 2 wrong usage.
"""

import contextlib
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from checks import cases
from checks.lasting_cluster import PEER, THIRD, VICTIM, LastingCluster, listed
from checks.lasting_load import Queue
from checks.passing_alert import alerts_fire
from checks.passing_work import LongWork
from cluster import Failure, until
from host_faults import hung_disk
from link_faults import NEW_CONNECTIONS, TCP, both_ways, dropping, share_of_packets

#: The time for a node that has returned to end what the cluster has given up.
AFTERMATH = 15


@dataclass(frozen=True)
class Fault:
    strike: Callable[[LastingCluster], AbstractContextManager[None]]
    seconds: float
    times: int = 1
    pause: float = 0
    #: Whether singletons may be unable to renew their leases.
    costs_leases: bool = False


def cable(cluster: LastingCluster) -> AbstractContextManager[None]:
    return cluster.unplugged(VICTIM)


@contextlib.contextmanager
def switch(cluster: LastingCluster, lateness: float = 0) -> Iterator[None]:
    """All hosts lose their links. The victim's returns last."""
    with cable(cluster):
        with contextlib.ExitStack() as ports:
            for name in cluster.others(VICTIM):
                ports.enter_context(cluster.unplugged(name))
            yield
        time.sleep(lateness)


def blocked_port(cluster: LastingCluster) -> AbstractContextManager[None]:
    return dropping(cluster, [(name, VICTIM) for name in cluster.others(VICTIM)], NEW_CONNECTIONS)


def frozen_disk(cluster: LastingCluster) -> AbstractContextManager[None]:
    return hung_disk(cluster[VICTIM].data)


@contextlib.contextmanager
def killed_agent(cluster: LastingCluster) -> Iterator[None]:
    cluster.kill([VICTIM])
    yield
    cluster.start([VICTIM])


@contextlib.contextmanager
def loss(cluster: LastingCluster) -> Iterator[None]:
    with dropping(cluster, both_ways(VICTIM, cluster.others(VICTIM)), share_of_packets(0.3)):
        yield
        until("status names the link", lambda: any(VICTIM in item["message"] for item in listed(cluster.status(), "lossyLink")))


FAULTS = {
    "ten-outages": Fault(cable, 8, times=10, pause=52),
    "ten-outages-everywhere": Fault(switch, 8, times=10, pause=52),
    "no-network": Fault(partial(switch, lateness=3), 300, costs_leases=True),
    "flapping": Fault(cable, 8, times=10, pause=8),
    "flapping-everywhere": Fault(switch, 8, times=10, pause=8),
    "loss": Fault(loss, 120, costs_leases=True),
    "blocked-port": Fault(blocked_port, 25),
    "resetting-firewall": Fault(lambda cluster: dropping(cluster, both_ways(VICTIM, cluster.others(VICTIM)), TCP, resets=True), 45, costs_leases=True),
    "killed-agent": Fault(killed_agent, 45, costs_leases=True),
    "cut-link": Fault(lambda cluster: dropping(cluster, both_ways(VICTIM, [PEER])), 25),
    "frozen-disk": Fault(frozen_disk, 25),
}


def write_for(seconds: float, cluster: LastingCluster) -> None:
    """Only a log that grows shows that a node cannot follow it."""
    queue, end = Queue(cluster, seconds=0.3), time.monotonic() + seconds
    while time.monotonic() < end:
        with contextlib.suppress(Failure, OSError):
            queue.put(THIRD)
        time.sleep(max(0, min(0.5, end - time.monotonic())))


def survives(programs: Path, *flags: str, fault: Fault, count: int = 3) -> str:
    with LastingCluster(programs, *flags, count=count, keep_pods=True, with_disk=fault.strike is frozen_disk) as cluster:
        work = LongWork(cluster)
        cluster.lead(THIRD)
        for turn in range(fault.times):
            write_for(fault.pause if turn else 0, cluster)
            with fault.strike(cluster):
                write_for(fault.seconds, cluster)
        write_for(AFTERMATH, cluster)
        cluster.await_agreement()
        verdicts = sum((cluster.directory / f"{name}.log").read_text().count(f"node {VICTIM} gets no work") for name in cluster.names)
        return f"{work.verify(are_leases_lost=fault.costs_leases)}; verdicts on {VICTIM}: {verdicts}"


CASES: dict[str, Callable[[Path], str]] = {
    **{f"{name}-{count}": partial(survives, fault=fault, count=count) for name, fault in FAULTS.items() for count in (3, 5)},
    "alert": alerts_fire,
}


def main() -> int:
    options = cases.parse(cases.parser(__doc__, list(CASES)), list(CASES))
    if options.case:
        print(CASES[options.case](options.binaries))
        return 0
    return cases.run("passing-faults", options)
