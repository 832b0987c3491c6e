"""Firewalls and address translation for the hosts of ssh_lab."""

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


def hide(host: Host, gate: Host, desk: Host) -> None:
    """Moves the host into a private network behind the gate. Only the desk has a route into that."""
    outer, host.address = host.address, INNER_NETWORK + "2"
    gate.run(f"ip address add {INNER_NETWORK}1/24 dev eth0 && echo 1 >/proc/sys/net/ipv4/ip_forward", "root")
    gate.firewall(f"-t nat -A POSTROUTING -s {host.address} -j MASQUERADE")
    host.run(f"ip address flush dev eth0 && ip address add {host.address}/24 dev eth0 && ip route add default via {INNER_NETWORK}1", "root")
    desk.run(f"ip address add {INNER_NETWORK}3/24 dev eth0", "root")
    for machine in (desk, host):
        machine.run(f"sed -i 's/^{outer} /{host.address} /' /etc/hosts", "root")
