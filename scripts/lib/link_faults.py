"""Links between hosts that lose some of their packets. The host `switch` stands for the clients on the bridge."""

import contextlib
from collections.abc import Iterable, Iterator, Sequence

import hosts
from cluster import BRIDGE_IP, Cluster

#: Matches of iptables.
TCP = ("-p", "tcp")
LARGE = ("-m", "length", "--length", "1281:")
NEW_CONNECTIONS = (*TCP, "--syn")


def share_of_packets(share: float) -> tuple[str, ...]:
    return ("-m", "statistic", "--mode", "random", "--probability", str(share))


ONE_IN_TWENTY = share_of_packets(0.05)


def both_ways(name: str, others: Iterable[str]) -> list[tuple[str, str]]:
    return [pair for other in others for pair in ((name, other), (other, name))]


def send_single_packets(cluster: Cluster) -> None:
    """Filters would otherwise see many segments as one packet. Connections that are already open keep merging theirs."""
    for name, device in [("switch", "bridge"), *((name, "eth0") for name in cluster.names)]:
        hosts.run(cluster.inside(name, "ip", "link", "set", device, "gso_max_segs", "1"))


@contextlib.contextmanager
def dropping(cluster: Cluster, pairs: Iterable[tuple[str, str]], match: Sequence[str] = (), *, resets: bool = False) -> Iterator[None]:
    """Meanwhile, the matching packets from the first host of each pair to the second are lost, or answered with a reset."""
    def change(action: str, source: str, target: str) -> None:
        address = BRIDGE_IP if source == "switch" else cluster[source].ip
        # `Cluster.cut` rewrites the filter table, but only that table can reject.
        fate = ("-j", "REJECT", "--reject-with", "tcp-reset") if resets else ("-t", "mangle", "-j", "DROP")
        hosts.run(cluster.inside(target, "iptables", "--wait", action, "INPUT", "-s", address, *match, *fate))

    with contextlib.ExitStack() as rules:
        for pair in pairs:
            change("--append", *pair)
            rules.callback(change, "--delete", *pair)
        yield
