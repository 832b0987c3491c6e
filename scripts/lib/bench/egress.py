"""What the way out of a pod costs, beside the two usual ways in the same run: a veth pair with address translation by nftables, and pasta.
Clients on one host use servers on another; both hosts are network namespaces."""

import os
import re
import subprocess

from bench.options import parse_with_previous
from bench.pod_cluster import PodCluster
from bench.report import report
from bench.rows import rows_of
from bench.services import NGINX, PAGE
from cluster import install_packages, new_parser, until

SERVER = "10.20.0.12"
# Each runs its arguments in a new network, as a container of that kind would be run.
VETH = """mount -t tmpfs tmpfs /run && ip netns add pod && ip link add pod type veth peer name eth0 netns pod
ip address add 10.21.0.1/30 dev pod && ip link set pod up && sysctl -qw net.ipv4.ip_forward=1
ip -n pod address add 10.21.0.2/30 dev eth0 && ip -n pod link set eth0 up && ip -n pod route add default via 10.21.0.1
nft 'table ip pod { chain out { type nat hook postrouting priority 100; ip saddr 10.21.0.2 masquerade; }; }'
ip netns exec pod "$@"; ip link delete pod; nft delete table ip pod"""
PASTA = """mount -t tmpfs tmpfs /run && ip netns add pod
pasta -q -4 --runas 0 --config-net -i lo -M 02:00:00:00:00:01 -I eth0 -a 10.21.0.2 -n 30 -g 10.21.0.1 -t none -u none -T none -U none --netns /run/netns/pod
ip netns exec pod "$@" """
CASES = {
    "Mbit/s out": (["iperf3", "-c", SERVER, "-t", "2", "-f", "m"], r"([\d.]+) Mbits/sec +receiver"),
    "Mbit/s in": (["iperf3", "-c", SERVER, "-t", "2", "-f", "m", "-R"], r"([\d.]+) Mbits/sec +receiver"),
    "requests/s, 64 connections that stay": (["wrk", "-t1", "-c64", "-d2s", f"http://{SERVER}/"], r"Requests/sec: +([\d.]+)"),
    "requests/s, each on a new connection": (["wrk", "-t1", "-c64", "-d2s", "-H", "Connection: close", f"http://{SERVER}/"], r"Requests/sec: +([\d.]+)"),
}


def measure(way, command, pattern):
    """0 if the client does not come to its end, or reports errors."""
    output = subprocess.run([*way, "timeout", "10", *command], capture_output=True, text=True).stdout
    found = "Socket errors" not in output and re.search(pattern, output)
    return round(float(found.group(1))) if found else 0


def run(programs):
    with PodCluster(programs, 2) as cluster:
        place = cluster.records
        for name, text in (("index.html", PAGE), ("nginx.conf", NGINX.format(place=place, port=80, root=place).replace("127.0.0.1", SERVER))):
            with open(os.path.join(place, name), "w") as file:
                file.write(text)
        spec = {"nodeName": "h1", "containers": [{"name": "main", "image": "localhost/host", "command": ["sleep", "1000"]}]}
        cluster.coterie("apply", "--wait", "-f", cluster.manifest("client", {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "client"}, "spec": spec}))
        ways = {"coterie": cluster.command("exec", "client", "--")}
        for name, script in (("veth", VETH), ("pasta", PASTA)):
            ways[name] = cluster.inside("h1", "unshare", "--pid", "--fork", "--mount-proc", "sh", "-c", script, "sh")
        with cluster.running("h2", "nginx", "-e", "stderr", "-c", place + "/nginx.conf"):
            for case, (command, pattern) in CASES.items():
                rates = {name: [] for name in ways}
                for name in list(ways) * 3:
                    with cluster.running("h2", "iperf3", "--server"):
                        until("iperf3 listens", lambda: b":5201" in subprocess.check_output(cluster.inside("h2", "ss", "-ltn")))
                        rates[name].append(measure(ways[name], command, pattern))
                yield from rows_of(rates, case)


def main():
    options = parse_with_previous(new_parser(__doc__))
    install_packages("bench-egress")
    return report({"egress": run}, options.binaries, options.previous)
