"""What the gates and the benchmarks of the job engine share: commands, and shaped links."""

import contextlib
import json
import os
import subprocess
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

import hosts
from cluster import TIMEOUT, Client, Cluster, Failure, until

LAPTOP = "laptop"
LAPTOP_IP = hosts.NETWORK + "253"


def shell(client: Client, command: str, *, prefix: Sequence[str] = (), seconds: float = TIMEOUT) -> str:
    """The output of a pipeline that must succeed. It runs in the client's directory, and `coterie` in it is that client."""
    done = subprocess.run([*prefix, *client.program[:-1], "bash", "-o", "pipefail", "-c", command], stdin=subprocess.DEVNULL,
                          capture_output=True, text=True, env=client.environment, cwd=client.directory, timeout=seconds, check=False)
    if done.returncode != 0:
        raise Failure(f"{command} exited with {done.returncode}: {done.stderr}")
    return done.stdout


def expect(what: str, output: str, expected: str) -> None:
    if output != expected:
        raise Failure(f"{what} printed {output[:100]!r}, not {expected[:100]!r}")


def timed(client: Client, command: str, expected: str) -> float:
    began = time.monotonic()
    expect(command, shell(client, command), expected)
    return time.monotonic() - began


def write_random_lines(path: Path, size: int) -> int:
    """Writes incompressible bytes that end with a newline, and returns the number of lines."""
    content = os.urandom(size - 1) + b"\n"
    path.write_bytes(content)
    return content.count(b"\n")


def await_no_pods(client: Client) -> None:
    until("the pods are gone", lambda: not client.json("get", "pods")["items"])


def await_running(client: Client, name: str, count: int) -> None:
    until(f"{name} runs", lambda: client.json("gather", "show", name)["shards"]["running"] >= count)


# Links. These need a cluster with hosts=True.

@contextlib.contextmanager
def laptop(cluster: Cluster) -> Iterator[Client]:
    """A client that uses the first node from a host of its own, which has the name LAPTOP."""
    namespace, switch = cluster.network.namespace(LAPTOP), ["ip", "-n", cluster.network.switch]
    hosts.run(["ip", "netns", "add", namespace])
    try:
        hosts.run([*switch, "link", "add", f"port-{LAPTOP}", "type", "veth", "peer", "name", "eth0", "netns", namespace])
        hosts.run([*switch, "link", "set", f"port-{LAPTOP}", "master", "bridge", "up"])
        hosts.run(["ip", "-n", namespace, "addr", "add", f"{LAPTOP_IP}/24", "dev", "eth0"])
        hosts.run(["ip", "-n", namespace, "link", "set", "eth0", "up"])
        yield Client(cluster.programs, cluster.directory, cluster.nodes[0].address, cluster.inside(LAPTOP))
    finally:
        hosts.run(["ip", "netns", "delete", namespace])


def shape(cluster: Cluster, megabits: int, names: Sequence[str] = (), burst_kilobytes: int = 256) -> None:
    """Limits both directions of the links of these hosts; by default, of all nodes."""
    for name in names or cluster.names:
        for place, device in ((name, "eth0"), ("switch", f"port-{name}")):
            hosts.run(cluster.inside(place, "tc", "qdisc", "replace", "dev", device, "root", "tbf",
                                     "rate", f"{megabits}mbit", "burst", f"{burst_kilobytes}kb", "latency", "50ms"))


def traffic(cluster: Cluster, name: str) -> tuple[int, int]:
    """The bytes that a host has received and sent so far, with packet headers."""
    counters = json.loads(hosts.run(cluster.inside(name, "ip", "-json", "-statistics", "link", "show", "eth0")))[0]["stats64"]
    return counters["rx"]["bytes"], counters["tx"]["bytes"]
