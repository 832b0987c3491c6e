"""Measures how long Coterie and etcd take to replace a leader on slow disks. Needs root.

Each trial starts three nodes with their defaults on loopback. strace then delays every sync of the two followers, and the leader gets
SIGKILL. The figure is the time until a survivor has acknowledged a write; one is sent to each survivor every 100 ms. The systems take turns.
Prints a table on stderr and one JSON object on stdout.
"""

import contextlib
import functools
import json
import os
import signal
import socket
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

from bench.options import parse_with_previous
from bench.report import report
from bench.rows import Line, Row, rows_with_lines
from cluster import TIMEOUT, Cluster, install_packages, isolate, new_parser, stop, until, workspace
from host_faults import slow_syncs

LIMIT_SECONDS = 60
NUMBERS = (1, 2, 3)


@dataclass(frozen=True)
class Member:
    pid: int
    port: int


@dataclass(frozen=True)
class Group:
    leader: Member
    followers: list[Member]
    write: bytes
    acknowledgement: bytes

    def writes(self, member: Member) -> bool:
        with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", member.port), LIMIT_SECONDS) as connection:
            connection.sendall(self.write)
            return connection.recv(4096).startswith(self.acknowledgement)
        return False


@contextlib.contextmanager
def coterie(programs: Path, directory: Path) -> Iterator[Group]:
    with Cluster(programs, directory=directory) as cluster:
        members = {node.name: Member(node.process.pid, node.queue_port) for node in cluster.nodes}
        leader = members.pop(cluster.leader())
        yield Group(leader, list(members.values()), b"put 0 0 60 1\r\nx\r\n", b"INSERTED")


@contextlib.contextmanager
def etcd(directory: Path) -> Iterator[Group]:
    def client(number: int) -> str:
        return f"http://127.0.0.1:{2370 + number}"

    def peer(number: int) -> str:
        return f"http://127.0.0.1:{2380 + number}"

    def leader() -> str | None:
        done = subprocess.run(["etcdctl", "--endpoints", ",".join(map(client, NUMBERS)), "endpoint", "status", "-w", "json"],
                              capture_output=True, timeout=TIMEOUT, check=False)
        answers = json.loads(done.stdout) if done.returncode == 0 else []
        return next((one["Endpoint"] for one in answers if one["Status"].get("leader") == one["Status"]["header"]["member_id"]), None)

    with contextlib.ExitStack() as stack:
        members = {}
        for number in NUMBERS:
            process = subprocess.Popen(
                ["etcd", "--name", f"e{number}", "--data-dir", directory / f"e{number}", "--listen-client-urls", client(number),
                 "--advertise-client-urls", client(number), "--listen-peer-urls", peer(number), "--initial-advertise-peer-urls",
                 peer(number), "--initial-cluster", ",".join(f"e{other}={peer(other)}" for other in NUMBERS)],
                stderr=stack.enter_context(open(directory / f"e{number}.log", "wb")))
            stack.callback(stop, process, signal.SIGKILL)
            members[client(number)] = Member(process.pid, 2370 + number)
        body = b'{"key":"eA==","value":"eA=="}'
        request = b"POST /v3/kv/put HTTP/1.1\r\nHost: etcd\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body)
        yield Group(members.pop(until("etcd has a leader", leader)), list(members.values()), request, b"HTTP/1.1 200")


def failover(group: Group, milliseconds: int) -> float:
    """In seconds, and at most LIMIT_SECONDS."""
    acknowledged = threading.Event()

    def write(member: Member) -> None:
        if group.writes(member):
            acknowledged.set()

    until("every node takes writes", lambda: all(map(group.writes, [group.leader, *group.followers])))
    with slow_syncs([member.pid for member in group.followers], milliseconds):
        os.kill(group.leader.pid, signal.SIGKILL)
        began = time.monotonic()
        while not acknowledged.is_set() and time.monotonic() - began < LIMIT_SECONDS:
            for member in group.followers:
                threading.Thread(target=write, args=(member,), daemon=True).start()
            acknowledged.wait(0.1)
        return min(time.monotonic() - began, LIMIT_SECONDS)


def measure(programs: Path, milliseconds: int, trials: int) -> Iterator[Row]:
    systems: dict[str, Callable[[Path], contextlib.AbstractContextManager[Group]]] = {
        "coterie": functools.partial(coterie, programs), "etcd": etcd}
    times: dict[str, list[float]] = {}
    for _ in range(trials):
        for name, start in systems.items():
            with workspace() as directory, start(directory) as group:
                times.setdefault(f"{name}, s", []).append(failover(group, milliseconds))
    yield from rows_with_lines(times, [Line("coterie / etcd", "coterie, s", "etcd, s", most=1)])
    yield from (Row(f"{title}, maximum", max(seconds)) for title, seconds in times.items())


def main() -> int:
    parser = new_parser(__doc__)
    parser.add_argument("--trials", type=int, default=9, metavar="N", help="for each system and delay (default 9)")
    parser.add_argument("--sync", type=int, nargs="+", default=[200, 400], metavar="MS", help="the delays (default 200 400)")
    options = parse_with_previous(parser)
    if min(options.trials, *options.sync) < 1:
        parser.error("--trials and --sync must be at least 1")
    install_packages("bench-slow-disks")
    isolate()
    parts = {f"syncs of {delay} ms": functools.partial(measure, milliseconds=delay, trials=options.trials) for delay in options.sync}
    return report(parts, options.binaries, options.previous, limitSeconds=LIMIT_SECONDS)
