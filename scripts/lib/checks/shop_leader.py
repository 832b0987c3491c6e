"""How long the leader's Service is down in a rollout of an application that is slow to start."""

import functools
import itertools
import socketserver
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass

from checks.shop_cluster import DISPATCHER_PORT, Figures, Shop, in_background, request
from cluster import BRIDGE_IP, until

START_SECONDS, PROBE_SECONDS = 10, 0.1
#: Tells a handover to a ready pod from one that waits for a start. The goal for its speed is in scripts/bench shop.
LIMIT_SECONDS = START_SECONDS / 2
WITNESS_PORT = 7000
#: The dispatcher inherits a connection to the check, which closes when its process ends.
SLOW_START = ("[python3, dispatcher.py]", f"[bash, -c, 'sleep {START_SECONDS}; exec 3<>/dev/tcp/{BRIDGE_IP}/{WITNESS_PORT}; "
                                          "echo $COTERIE_POD >&3; exec python3 dispatcher.py']")


@dataclass
class Probe:
    begun: float
    ended: float
    #: The pod that has answered as the leader.
    leader: str | None


def probe(address: str) -> Probe:
    begun = time.monotonic()
    try:
        answer = request(address, DISPATCHER_PORT, "/")
        return Probe(begun, time.monotonic(), answer["pod"] if answer["leader"] else None)
    except OSError:
        return Probe(begun, time.monotonic(), None)


def keep_probing(address: str, probes: list[Probe], stop: threading.Event) -> None:
    while not stop.wait(PROBE_SECONDS):
        probes.append(probe(address))


def outages(probes: list[Probe], stops: list[tuple[str, float]]) -> Iterator[tuple[float, float]]:
    """For each handover or failure at one host: the time between two leaders' answers, and the part of it after the first had stopped."""
    answered = [(index, probe) for index, probe in enumerate(probes) if probe.leader]
    for (last_index, last), (next_index, following) in itertools.pairwise(answered):
        if last.leader != following.leader or next_index > last_index + 1:
            stopped = min((moment for pod, moment in stops if pod == last.leader and last.begun < moment < following.ended), default=last.ended)
            yield following.ended - last.ended, following.ended - stopped


def measure(shop: Shop, name: str, rollout: Callable[[], None], stops: list[tuple[str, float]]) -> Figures:
    probes: dict[str, list[Probe]] = {node.ip: [] for node in shop.nodes}

    def await_answers() -> None:
        now = time.monotonic()
        until("the leader answers at every host", lambda: all(own and own[-1].leader and own[-1].begun > now for own in probes.values()))

    with in_background(*(functools.partial(keep_probing, address, own) for address, own in probes.items())):
        await_answers()
        rollout()
        await_answers()
    by_host = [list(outages(own, stops)) for own in probes.values()]
    found = [outage for own in by_host for outage in own]
    after_stop = max((seconds for _, seconds in found), default=0)
    return {"act": name, "holds": bool(found) and after_stop <= LIMIT_SECONDS, "requests": sum(map(len, probes.values())),
            "failed": sum(not probe.leader for own in probes.values() for probe in own), "outages": max(map(len, by_host)),
            "longestOutageSeconds": round(max((seconds for seconds, _ in found), default=0), 2), "downAfterStopSeconds": round(after_stop, 2)}


def rollouts(shop: Shop) -> Iterator[Figures]:
    stops: list[tuple[str, float]] = []

    class Witness(socketserver.StreamRequestHandler):
        def handle(self) -> None:
            pod = self.rfile.read().decode().strip()
            stops.append((pod, time.monotonic()))

    with socketserver.ThreadingTCPServer((BRIDGE_IP, WITNESS_PORT), Witness) as server:
        server.daemon_threads = True
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            shop.keep_only("dispatcher", "redis-master", "redis-standby", "redis-replica", "blue", "green", "replica")
            shop.apply(SLOW_START)
            yield measure(shop, "a new image is rolled out", lambda: shop.apply(("shop:1", "shop:2")), stops)
            yield measure(shop, "the pods are replaced whole", lambda: shop.restart("leaderelection/dispatcher"), stops)
        finally:
            server.shutdown()
