"""Firewalls and address translation for the hosts of ssh_lab."""

from collections.abc import Sequence

from cluster import until
from ssh_lab import Host

INNER_NETWORK = "192.168.7."
#: As ufw does it, as firewalld does, and in a way that looks like a host without an agent.
DROP, PROHIBIT, REFUSE = "DROP", "REJECT --reject-with icmp-host-prohibited", "REJECT"


def admit_only(host: Host, port: int | None, otherwise: str = DROP, *, tracks_udp: bool = False) -> None:
    """Closes all ports but this TCP port. Two hosts that track UDP admit each other's datagrams, which each takes for answers."""
    host.firewall("-F INPUT")
    host.firewall("-A INPUT -i lo -j ACCEPT")
    host.firewall(f"-A INPUT {'' if tracks_udp else '! -p udp'} -m conntrack --ctstate ESTABLISHED,RELATED -j ACCEPT")
    if port:
        host.firewall(f"-A INPUT -p tcp --dport {port} -j ACCEPT")
    host.firewall(f"-A INPUT -j {otherwise}")


def limit_ssh(host: Host, rejected: int = 6) -> None:
    """Adds the rules of `ufw limit ssh`, which reject the sixth connection of an address in 30 seconds."""
    new = "-I INPUT ! -i lo -p tcp --dport 22 -m conntrack --ctstate NEW -m recent"
    host.firewall(f"{new} --update --seconds 30 --hitcount {rejected} -j REJECT")
    host.firewall(f"{new} --set")


def stop_sshd(host: Host) -> None:
    """Also ends its sessions."""
    def kill() -> bool:
        pids = host.attempt("ps -o stat=,pid= -C sshd | awk '!/^Z/ { print $2 }'", "root").stdout.split()
        host.attempt("kill -KILL " + " ".join(pids), "root")
        return not pids

    until("sshd has ended", kill)


def start_sshd(host: Host, port: int = 22) -> None:
    host.run(f"/usr/sbin/sshd -f /etc/lab-sshd -p {port} -E /tmp/sshd.log </dev/null &>/dev/null", "root")
    until("sshd listens", lambda: f":{port:04X} " in host.run("awk '$4 == \"0A\" { print $2, \"\" }' /proc/net/tcp", "root"))


def put_behind_router(hosts: Sequence[Host], gate: Host) -> None:
    """Moves the hosts into a private network, from which they reach the others with the gate's address."""
    gate.run(f"ip address add {INNER_NETWORK}1/24 dev eth0 && echo 1 >/proc/sys/net/ipv4/ip_forward", "root")
    gate.firewall(f"-t nat -A POSTROUTING -s {INNER_NETWORK}0/24 -j MASQUERADE")
    for number, host in enumerate(hosts, 2):
        outer, host.address = host.address, f"{INNER_NETWORK}{number}"
        host.run(f"ip address flush dev eth0 && ip address add {host.address}/24 dev eth0 && ip route add default via {INNER_NETWORK}1", "root")
        for machine in hosts:
            machine.run(f"sed -i 's/^{outer} /{host.address} /' /etc/hosts", "root")


def hide(host: Host, gate: Host, desk: Host) -> None:
    """Moves the host into a private network behind the gate. Only the desk has a route into that."""
    outer = host.address
    put_behind_router([host], gate)
    desk.run(f"ip address add {INNER_NETWORK}3/24 dev eth0 && sed -i 's/^{outer} /{host.address} /' /etc/hosts", "root")
