"""The faults that strike the victim and stay, and how `status` must name each."""

import re
from collections.abc import Callable
from contextlib import AbstractContextManager
from dataclasses import dataclass
from typing import Any

from checks.lasting_cluster import PEER, THIRD, VICTIM, LastingCluster, listed
from host_faults import failed_disk, hung_disk
from link_faults import LARGE, TCP, both_ways, dropping

ALL_LINKS = both_ways(VICTIM, [PEER, THIRD])


def unhealthy(status: Any) -> list[str]:
    return [node["name"] for node in status["unhealthy"]] if status else []


def is_given_up(status: Any, problem: Any, *candidates: str) -> bool:
    name = problem["object"]["name"]
    return name in candidates and unhealthy(status) == [name] and status["toleratedFailures"] == 0


def hosts_in(text: str | None) -> set[str]:
    return set(re.findall(r"\bh[123]\b", text or ""))


def names_link(status: Any) -> bool:
    return any(is_given_up(status, item, VICTIM, PEER) and hosts_in(item["lastError"]) == {VICTIM, PEER} for item in listed(status, "nodeUnreachable"))


def names_tcp(status: Any) -> bool:
    return any(is_given_up(status, item, VICTIM) and hosts_in(item["lastError"]) > {VICTIM} for item in listed(status, "nodeUnreachable"))


def names_packets(status: Any) -> bool:
    return not unhealthy(status) and any(hosts_in(item["message"]) > {VICTIM} for item in listed(status, "smallPackets"))


def names_disk(status: Any, cause: str) -> bool:
    return any(is_given_up(status, item, VICTIM) and cause in (item["lastError"] or "") for item in listed(status, "nodeUnhealthy"))


def names_hung_disk(status: Any) -> bool:
    """The disk may block the whole agent, which then counts as down."""
    return names_disk(status, "the disk hangs") or any(
        item["object"]["name"] == VICTIM and "disk" in (item["lastError"] or "") and status["toleratedFailures"] == 0
        for item in listed(status, "nodeDown"))


@dataclass(frozen=True)
class Fault:
    strike: Callable[[LastingCluster], AbstractContextManager[None]]
    is_named: Callable[[Any], bool]
    #: The nodes that must keep serving. Either end of a single bad link may be given up.
    sound: tuple[str, ...] = (PEER, THIRD)
    needs_disk: bool = False
    heals: bool = True


FAULTS = {
    "cut-link": Fault(lambda cluster: dropping(cluster, both_ways(VICTIM, [PEER])), names_link, sound=(THIRD,)),
    "one-way": Fault(lambda cluster: dropping(cluster, [(VICTIM, PEER)]), names_link, sound=(THIRD,)),
    "no-tcp": Fault(lambda cluster: dropping(cluster, ALL_LINKS, TCP), names_tcp),
    "large-packets": Fault(lambda cluster: dropping(cluster, ALL_LINKS, LARGE), names_packets),
    "hung-disk": Fault(lambda cluster: hung_disk(cluster[VICTIM].data), names_hung_disk, needs_disk=True),
    "failed-disk": Fault(lambda cluster: failed_disk(cluster[VICTIM].data), lambda status: names_disk(status, "the disk has failed"),
                         needs_disk=True, heals=False),
}
