"""Measures Coterie's queues beside their peers, in one run on loopback.

Three Coterie nodes, which sync every write, meet three NATS JetStream servers with a stream of three replicas. These run with their
default, which does not sync, and from NATS 2.10 on also with a sync for every write. Workers meet xargs, and `queue import` meets
pipelined puts. Each figure is the median of the rounds, in jobs per second.
Prints a table on stderr and one JSON object on stdout.
"""

import contextlib
import json
import os
import re
import shutil
import signal
import socket
import statistics
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from bench.options import parse_with_previous
from bench.report import report
from bench.rows import Line, Row, rows_with_lines
from cluster import REPOSITORY, TIMEOUT, Client, Cluster, Failure, install_packages, isolate, new_parser, stop, until, workspace

PIPELINED = ("-c", "16", "-d", "64")
FIRST_NATS_THAT_SYNCS = (2, 10)
#: With a sync for each message, a whole backlog would take minutes.
SYNCED_BACKLOG = 10_000


@dataclass(frozen=True)
class Size:
    rounds: int
    seconds: int
    backlog: int
    commands: int


def free_ports(count: int) -> list[int]:
    with contextlib.ExitStack() as stack:
        return [stack.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1] for _ in range(count)]


def addresses(ports: Sequence[int]) -> str:
    return ",".join(f"127.0.0.1:{port}" for port in ports)


def beanstalk(port: int, commands: str, last: bytes) -> str:
    """Sends the commands and reads until `last`."""
    with socket.create_connection(("127.0.0.1", port), TIMEOUT) as connection:
        connection.sendall(commands.encode())
        answer = b""
        while last not in answer:
            if not (more := connection.recv(65536)):
                raise Failure(f"port {port} closed the connection after {answer!r}")
            answer += more
        return answer.decode()


def jetstream(port: int, subject: str, request: object) -> Any:
    """One call of the JetStream API. Fails while the servers have no leader."""
    body = json.dumps(request) if request else ""
    with socket.create_connection(("127.0.0.1", port), 3) as connection, connection.makefile("rb") as lines:
        connection.sendall(
            f'CONNECT {{"verbose":false}}\r\nSUB answer 1\r\nPUB $JS.API.{subject} answer {len(body)}\r\n{body}\r\n'.encode())
        for line in lines:
            if line.startswith(b"MSG "):
                answer = json.loads(lines.read(int(line.split()[-1])))
                if "error" in answer:
                    raise Failure(f"{subject}: {answer['error']}")
                return answer
    raise Failure(f"{subject}: NATS closed the connection")


class Bench:
    def __init__(self, programs: Path, nats: str, directory: Path, size: Size) -> None:
        self.programs, self.nats_server, self.directory, self.size = programs, nats, directory, size
        self.tubes = 0
        self.figures: dict[str, list[float]] = {}
        self.generator = directory / "bsload"
        subprocess.run(["cc", "-O2", "-o", self.generator, REPOSITORY / "Benchmarks/queues/bsload.c"], check=True, timeout=TIMEOUT)

    def note(self, name: str, value: float) -> None:
        self.figures.setdefault(name, []).append(value)
        print(f"  {name}: {value:,.2f}", file=sys.stderr)

    def tube(self) -> str:
        self.tubes += 1
        return f"t{self.tubes}"

    @contextlib.contextmanager
    def servers(self, commands: Sequence[Sequence[str]]) -> Iterator[list[subprocess.Popen[bytes]]]:
        """Runs servers that keep their data under data/, which is removed with them."""
        with contextlib.ExitStack() as stack:
            stack.callback(shutil.rmtree, self.directory / "data", ignore_errors=True)
            log = stack.enter_context(open(self.directory / "servers.log", "ab"))
            processes = []
            for command in commands:
                process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, cwd=self.directory)
                stack.callback(stop, process, signal.SIGTERM)
                processes.append(process)
            yield processes

    def load(self, ports: Sequence[int], tube: str, *flags: str) -> Any:
        done = subprocess.run([self.generator, "-a", addresses(ports), "-T", tube, *flags],
                              capture_output=True, text=True, timeout=2 * TIMEOUT, check=False)
        if done.returncode != 0:
            raise Failure(f"bsload {' '.join(flags)} exited with {done.returncode}: {done.stdout}{done.stderr}")
        counts = json.loads(done.stdout)
        if any(counts[kind] for kind in ("errors", "corrupt", "dup", "not_found", "reconnects")):
            raise Failure(f"bsload {' '.join(flags)} met errors: {done.stdout}")
        return counts

    def fill(self, ports: Sequence[int], tube: str, jobs: int, *flags: str) -> float:
        """Returns puts per second."""
        counts = self.load(ports, tube, *flags, "-m", "put", *PIPELINED, "-n", str(jobs), "-t", str(TIMEOUT))
        if counts["put"] != jobs:
            raise Failure(f"only {counts['put']} of {jobs} jobs were put within {TIMEOUT} s")
        return float(counts["put_per_s"])

    def throughput(self, system: str, ports: Sequence[int], tube: str, backlog: int, *flags: str) -> None:
        """Each step leaves the tube empty, except for the puts, whose jobs are then drained."""
        for connections in (1, 16, 256):
            counts = self.load(ports, tube, *flags, "-m", "cycle", "-c", str(connections), "-t", str(self.size.seconds))
            self.note(f"{system} cycle {connections}", counts["deleted_per_s"])
        self.note(f"{system} put", self.fill(ports, tube, backlog, *flags))
        counts = self.load(ports, tube, *flags, "-m", "drain", *PIPELINED, "-n", str(backlog), "-t", str(4 * self.size.seconds))
        self.note(f"{system} drain", counts["deleted_per_s"])

    def nats(self, *, syncs: bool) -> None:
        (self.directory / "nats.conf").write_text("jetstream { sync_interval: always }\n" if syncs else "jetstream {}\n")
        ports = free_ports(6)
        routes = ",".join(f"nats://127.0.0.1:{port}" for port in ports[3:])
        with self.servers([
            [self.nats_server, "-c", "nats.conf", "-sd", f"data/nats{i}", "-n", f"nats{i}", "-a", "127.0.0.1", "-p", str(ports[i]),
             "--cluster_name", "bench", "--cluster", f"nats://127.0.0.1:{ports[3 + i]}", "--routes", routes]
            for i in range(3)
        ]):
            tube = self.tube()
            stream = {"name": tube, "subjects": [tube], "retention": "workqueue", "storage": "file", "num_replicas": 3}
            consumer = {"durable_name": tube, "ack_policy": "explicit", "max_ack_pending": -1, "max_waiting": 100_000}
            until("the stream", lambda: jetstream(ports[0], f"STREAM.CREATE.{tube}", stream))
            until("the consumer", lambda: jetstream(
                ports[0], f"CONSUMER.DURABLE.CREATE.{tube}.{tube}", {"stream_name": tube, "config": consumer}))
            until("the consumer's leader", lambda: jetstream(
                ports[0], f"CONSUMER.INFO.{tube}.{tube}", None)["cluster"].get("leader"))
            self.throughput("synced nats" if syncs else "nats", ports[:3], tube, SYNCED_BACKLOG if syncs else self.size.backlog, "-j")

    def coterie(self) -> None:
        with Cluster(self.programs) as cluster:
            ports = [node.queue_port for node in cluster.nodes]
            client = Client(self.programs, cluster.directory, ",".join(node.address for node in cluster.nodes))
            self.throughput("coterie", ports, self.tube(), self.size.backlog)
            self.work(client, ports[0])
            self.imports(client)
            self.lateness(cluster)

    def work(self, client: Client, port: int) -> None:
        tube, count = self.tube(), self.size.commands
        self.fill([port], tube, count)
        began = time.monotonic()
        with client.running("work", "work", tube, "--concurrency", "16", "--", "/bin/true", "job") as worker:
            while f"cmd-delete: {count}\n" not in beanstalk(port, f"use {tube}\r\nstats-tube {tube}\r\n", b"pause-time-left"):
                if worker.poll() is not None or time.monotonic() > began + TIMEOUT:
                    raise Failure("the worker did not finish its jobs")
                time.sleep(0.05)
            self.note("work", count / (time.monotonic() - began))
        began = time.monotonic()
        subprocess.run(["xargs", "-P16", "-n1", "/bin/true"], input=b"job\n" * count, check=True, timeout=TIMEOUT)
        self.note("xargs", count / (time.monotonic() - began))

    def imports(self, client: Client) -> None:
        [port] = free_ports(1)
        source = subprocess.Popen(["beanstalkd", "-l", "127.0.0.1", "-p", str(port)])
        try:
            until("beanstalkd", lambda: beanstalk(port, "list-tube-used\r\n", b"USING"))
            self.fill([port], self.tube(), self.size.backlog)
            began = time.monotonic()
            imported = client.json("queue", "import", addresses([port]))["imported"]
            if imported != self.size.backlog:
                raise Failure(f"{imported} of {self.size.backlog} jobs were imported")
            self.note("import", imported / (time.monotonic() - began))
        finally:
            stop(source, signal.SIGTERM)

    def lateness(self, cluster: Cluster) -> None:
        """Kills the leader of an idle cluster halfway through a job's delay."""
        tube, delay = self.tube(), 6
        leader = cluster.leader()
        port = cluster[cluster.others(leader)[0]].queue_port
        due = time.monotonic() + delay
        beanstalk(port, f"use {tube}\r\nput 0 {delay} 60 1\r\nx\r\n", b"INSERTED")
        time.sleep(delay / 2)
        cluster.kill([leader])
        beanstalk(port, f"watch {tube}\r\nreserve\r\n", b"RESERVED")
        self.note("lateness", time.monotonic() - due)


LINES = (
    Line("pipelined puts / NATS", "coterie put", "nats put"),
    Line("pipelined drain / NATS", "coterie drain", "nats drain", least=1.0),
    Line("cycle, 1 connection / NATS", "coterie cycle 1", "nats cycle 1"),
    Line("cycle, 16 connections / NATS", "coterie cycle 16", "nats cycle 16"),
    Line("cycle, 256 connections / NATS", "coterie cycle 256", "nats cycle 256"),
    Line("pipelined puts / synced NATS", "coterie put", "synced nats put"),
    Line("pipelined drain / synced NATS", "coterie drain", "synced nats drain"),
    Line("cycle, 1 connection / synced NATS", "coterie cycle 1", "synced nats cycle 1"),
    Line("cycle, 16 / synced NATS", "coterie cycle 16", "synced nats cycle 16"),
    Line("cycle, 256 / synced NATS", "coterie cycle 256", "synced nats cycle 256"),
    Line("work --concurrency 16 / xargs -P16", "work", "xargs", least=0.85),
    Line("queue import / pipelined puts", "import", "coterie put", least=0.1),
)


def measure(programs: Path, nats: str, size: Size, can_sync: bool) -> Iterator[Row]:
    isolate()
    with workspace() as directory:
        bench = Bench(programs, os.path.abspath(nats), directory, size)
        for number in range(size.rounds):
            print(f"round {number + 1} of {size.rounds}", file=sys.stderr)
            bench.nats(syncs=False)
            if can_sync:
                bench.nats(syncs=True)
            bench.coterie()
    for name, rates in bench.figures.items():
        if not statistics.median(rates):
            raise Failure(f"{name}: no job was done")
    yield from rows_with_lines(bench.figures, LINES)
    yield Row("the most seconds that a delayed job was late across a leader's death", max(bench.figures["lateness"]), most=1)


def main() -> int:
    parser = new_parser(__doc__)
    parser.add_argument("--nats", default="nats-server", metavar="PROGRAM", help="the NATS server to compare with")
    parser.add_argument("--quick", action="store_true", help="one short round instead of three long ones")
    parser.add_argument("--backlog", type=int, metavar="JOBS", help="the number of jobs to put, drain and import")
    options = parse_with_previous(parser)
    install_packages("bench-queues")
    nats = shutil.which(options.nats) or shutil.which(options.nats, path="/usr/sbin")
    if not nats:
        raise Failure(f"there is no program {options.nats}")
    version = subprocess.run([nats, "--version"], capture_output=True, text=True, timeout=TIMEOUT, check=True).stdout.strip()
    can_sync = tuple(map(int, re.findall(r"\d+", version)[:2])) >= FIRST_NATS_THAT_SYNCS
    if not can_sync:
        print(f"{version} cannot sync every write; name 2.10 or later with --nats for those rows", file=sys.stderr)
    size = Size(1, 3, options.backlog or 100_000, 3_000) if options.quick else Size(3, 8, options.backlog or 300_000, 10_000)
    return report({"queues": lambda programs: measure(programs, nats, size, can_sync)}, options.binaries, options.previous, nats=version)
