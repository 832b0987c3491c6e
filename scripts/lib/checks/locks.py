"""Checks with real processes that a lock never has two holders.

Three hosts (network namespaces) each run `coterie elect`. Each trial revokes the lock, freezes an agent or cuts off a host,
and then heals that. The kernel is the judge: every command ignores SIGTERM and holds a file lock until its last process is dead.
"""

import collections
import contextlib
import json
import random
import signal
import subprocess
import sys
import time

from cluster import Client, Cluster, Failure, Node, new_parser, stop, until

TTL = 3
FAULTS = ("resign", "freeze-holder", "cut-holder", "resign-and-cut", "freeze-leader", "cut-leader")
WITNESS = """
trap '' TERM; exec 9>lock; flock -n 9 && state=alone || state=overlap
setsid sleep 1000 &
echo $state $COTERIE_FENCING_TOKEN $HOSTNAME >> starts; wait
"""


class Trials:
    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.directory = cluster.directory
        self.client = cluster.client()
        (self.directory / "starts").touch()

    def candidate(self, node: Node) -> subprocess.Popen[bytes]:
        """The last host's candidate can move to other nodes. The others depend on their own agent, as pods do."""
        nodes = self.cluster.nodes
        address = ",".join(other.address for other in nodes) if node is nodes[-1] else node.socket
        client = Client(node.programs, self.directory, address, node.inside())
        client.environment["HOSTNAME"] = node.name
        return client.start(f"elect-{node.name}", "elect", "lock", "--ttl", f"{TTL}s", "--grace", "100ms", "--", WITNESS)

    def starts(self) -> list[list[str]]:
        """The state, token and host of each start of the command."""
        return [line.split() for line in (self.directory / "starts").read_text().splitlines()]

    def holder(self) -> str | None:
        """The host whose command runs with the current token."""
        election, starts = self.client.ask("election", "show", "lock"), self.starts()
        if not election or not election["holder"] or "revoked" in election["holder"] or not starts:
            return None
        return starts[-1][2] if int(starts[-1][1]) == election["token"] else None

    def run(self, fault: str, pause: float) -> bool:
        """Returns whether the lock passed on."""
        target = until("a command holds the lock", self.holder)
        if fault.endswith("leader"):
            target = self.cluster.leader()
        # Faults meet renewals at different moments.
        time.sleep(pause)
        before = self.starts()[-1][1]
        if fault.startswith("resign"):
            self.client.attempt("election", "resign", "lock", "--timeout", "300ms" if "cut" in fault else "10s")
        if "cut" in fault:
            self.cluster.cut_off(target)
        if "freeze" in fault:
            self.cluster.send(target, signal.SIGSTOP)
        # A holder that reaches a healthy node keeps the lock, so a handover need not come.
        deadline = time.monotonic() + 2 * TTL
        while self.starts()[-1][1] == before and time.monotonic() < deadline:
            time.sleep(0.05)
        if "cut" in fault:
            self.cluster.heal()
        if "freeze" in fault:
            self.cluster.send(target, signal.SIGCONT)
        until("a command holds the lock again", self.holder)
        return self.starts()[-1][1] != before


def main() -> int:
    parser = new_parser(__doc__)
    parser.add_argument("--trials", type=int, default=100)
    parser.add_argument("--seed", type=int, default=1)
    options = parser.parse_args()
    generator = random.Random(options.seed)
    handovers: collections.Counter[str] = collections.Counter()
    with Cluster(options.binaries, hosts=True) as cluster, contextlib.ExitStack() as cleanup:
        trials = Trials(cluster)
        for node in cluster.nodes:
            cleanup.callback(stop, trials.candidate(node), signal.SIGTERM)
        for number in range(options.trials):
            fault = FAULTS[number % len(FAULTS)]
            passed_on = trials.run(fault, generator.uniform(0, TTL / 3))
            handovers[fault] += passed_on
            print(f"trial {number + 1}: {fault}: the lock {'passed on' if passed_on else 'was kept'}", file=sys.stderr)
        starts = trials.starts()
        overlaps = sum(start[0] != "alone" for start in starts)
        tokens = [int(start[1]) for start in starts]
        print(json.dumps({"trials": options.trials, "starts": len(starts), "handovers": handovers, "overlaps": overlaps}))
        if overlaps or tokens != sorted(tokens):
            raise Failure(f"{overlaps} commands began beside another one, or tokens decreased: {starts}")
    return 0
