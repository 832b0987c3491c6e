"""Measures the Redis ambassador with default flags and with --no-read-your-writes. Fails if the default loses a job or reads a stale value.

Replicas lag by up to 500 ms. It runs jobs of rq and Celery, counts the reads that reach replicas, and measures throughput.
"""

import contextlib
import os
import queue
import re
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from bench.options import parse_with_previous
from bench.report import Part, report
from bench.rows import Limit, Row
from cluster import Failure, install_packages, isolate, new_parser, note, until

HERE = Path(__file__).resolve().parent
MODES = {"default": [], "stale": ["--no-read-your-writes"]}
JOBS = 60
SHARE_GOAL = 0.8


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return int(listener.getsockname()[1])


class Client:
    """A connection for commands whose reply is a line or a bulk string."""

    def __init__(self, port: int) -> None:
        with socket.create_connection(("127.0.0.1", port), timeout=30) as connection:
            self.stream = connection.makefile("rwb")

    def ask(self, command: str) -> str:
        self.stream.write(command.encode() + b"\r\n")
        self.stream.flush()
        line = self.stream.readline().decode().strip()
        return self.stream.read(int(line[1:]) + 2)[:-2].decode() if re.fullmatch(r"\$\d+", line) else line


def gets(port: int) -> int:
    found = re.search(r"cmdstat_get:calls=(\d+)", Client(port).ask("INFO commandstats"))
    return int(found[1]) if found else 0


def delaying_proxy(listener: socket.socket, master: int, seconds: float) -> None:
    """Passes one replica's link to the master, and holds back what the master sends."""

    def receive(source: socket.socket, pieces: queue.SimpleQueue[tuple[float, bytes]], delay: float) -> None:
        with contextlib.suppress(OSError):
            while data := source.recv(1 << 16):
                pieces.put((time.monotonic() + delay, data))
        pieces.put((0, b""))

    def send(target: socket.socket, pieces: queue.SimpleQueue[tuple[float, bytes]]) -> None:
        with target, contextlib.suppress(OSError):
            while (piece := pieces.get())[1]:
                time.sleep(max(0, piece[0] - time.monotonic()))
                target.sendall(piece[1])

    with contextlib.suppress(OSError):
        while True:
            replica, upstream = listener.accept()[0], socket.create_connection(("127.0.0.1", master))
            for source, target, delay in (replica, upstream, 0.0), (upstream, replica, seconds):
                target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                pieces: queue.SimpleQueue[tuple[float, bytes]] = queue.SimpleQueue()
                threading.Thread(target=receive, args=(source, pieces, delay), daemon=True).start()
                threading.Thread(target=send, args=(target, pieces), daemon=True).start()


class Site:
    """A master, its replicas and ambassadors, which end with the stack."""

    def __init__(self, stack: contextlib.ExitStack, coterie: Path, lags: list[int]) -> None:
        self.stack, self.coterie = stack, coterie
        self.master = self.redis([])
        self.replicas = [self.redis(["--replicaof", "127.0.0.1", str(self.link(lag))]) for lag in lags]
        master = Client(self.master)
        until("the replicas", lambda: master.ask("SET ready 1") and master.ask(f"WAIT {len(lags)} 2000") == f":{len(lags)}")

    def start(self, words: list[str], port: int) -> int:
        process = subprocess.Popen(words, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        self.stack.callback(process.wait)
        self.stack.callback(process.kill)
        until(" ".join(words), lambda: Client(port).ask("PING") == "+PONG")
        return port

    def redis(self, words: list[str]) -> int:
        port, directory = free_port(), self.stack.enter_context(tempfile.TemporaryDirectory())
        settings = ["--bind", "127.0.0.1", "--port", str(port), "--dir", directory, "--save", "", "--repl-diskless-sync-delay", "0"]
        return self.start(["redis-server", *settings, *words], port)

    def link(self, lag: int) -> int:
        if lag == 0:
            return self.master
        listener = self.stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        threading.Thread(target=delaying_proxy, args=(listener, self.master, lag / 1000), daemon=True).start()
        return int(listener.getsockname()[1])

    def ambassador(self, flags: list[str]) -> int:
        port, before = free_port(), sum(map(gets, self.replicas))
        servers = [f"--master=127.0.0.1:{self.master}", *(f"--replica=127.0.0.1:{replica}" for replica in self.replicas)]
        self.start([str(self.coterie), "ambassador", "redis", f"--listen=127.0.0.1:{port}", *servers, *flags], port)
        until("a read on a replica", lambda: Client(port).ask("GET ready") and sum(map(gets, self.replicas)) > before)
        return port


@contextlib.contextmanager
def site(coterie: Path, lags: list[int]) -> Iterator[Site]:
    with contextlib.ExitStack() as stack:
        yield Site(stack, coterie, lags)


def jobs(coterie: Path, python: str, modes: list[str]) -> Iterator[Row]:
    """The sender and the worker have an ambassador each, as two pods would."""
    for kind, lag, mode in [(kind, lag, mode) for kind in ("rq", "celery") for lag in (5, 50, 500) for mode in modes]:
        with site(coterie, [lag, lag]) as servers:
            urls = {name: f"redis://127.0.0.1:{servers.ambassador(MODES[mode])}" for name in ("REDIS_URL", "WORKER_REDIS_URL")}
            words = [python, "-B", str(HERE / "ambassador_jobs.py"), kind, str(JOBS)]
            run = subprocess.run(words, env=os.environ | urls, capture_output=True, text=True, timeout=600, check=False)
        if run.returncode != 0:
            note(f"  the sender failed, so all jobs count as lost: {run.stderr.strip().splitlines()[-1:]}")
        lost = JOBS - int(run.stdout) if run.returncode == 0 else JOBS
        yield Limit(f"{kind}, {mode}, replicas {lag} ms behind: jobs lost of {JOBS}", lost, most=0 if mode == "default" else None)


def write_and_read(port: int, number: int, clients: int) -> tuple[int, int]:
    """Writes once a second, and reads the value at once and then every 20 ms. Returns the numbers of reads and of stale ones."""
    client, reads, stale = Client(port), 0, 0
    time.sleep(number / clients)
    for value in map(str, range(5)):
        next_write = time.monotonic() + 1
        client.ask(f"SET key{number} {value}")
        while time.monotonic() < next_write:
            reads, stale = reads + 1, stale + (client.ask(f"GET key{number}") != value)
            time.sleep(0.02)
    return reads, stale


def share(coterie: Path, modes: list[str]) -> Iterator[Row]:
    """The goal holds where a replica is current: it has one write before the next comes, with most of the time to spare."""
    cases = [([0, 0], 1), ([0, 0], 8), ([5, 5], 1), ([5, 5], 8), ([5, 500], 1), ([5, 500], 8), ([50, 50], 1), ([50, 50], 8), ([500, 500], 1)]
    for lags, clients, mode in [(lags, clients, mode) for lags, clients in cases for mode in modes]:
        with site(coterie, lags) as servers, ThreadPoolExecutor(clients) as pool:
            port = servers.ambassador(MODES[mode])
            before = gets(servers.master)
            counts = list(pool.map(write_and_read, [port] * clients, range(clients), [clients] * clients))
            reads, stale = (sum(column) for column in zip(*counts, strict=True))
            on_replicas = 1 - (gets(servers.master) - before) / reads
        title, is_current = f"{mode}, replicas {lags} ms behind, {clients} clients", min(lags) * clients <= 100
        yield Row(f"{title}: share of reads on replicas", on_replicas, least=SHARE_GOAL if mode == "default" and is_current else None)
        yield Limit(f"{title}: stale reads", stale, most=0 if mode == "default" else None)


def throughput(coterie: Path, modes: list[str], requests: int) -> Iterator[Row]:
    for tests, depth in (["get"], 1), (["get"], 16), (["set"], 1), (["set"], 16), (["get", "set"], 1):
        for mode in modes:
            with site(coterie, [0, 0]) as servers:
                port = servers.ambassador(MODES[mode])
                words = ["redis-benchmark", "-p", str(port), "-c", "25", "-P", str(depth), "-n", str(requests * depth), "-q", "-t"]
                began = time.monotonic()
                runs = [subprocess.Popen([*words, test], stdout=subprocess.DEVNULL) for test in tests]
                if any([run.wait(timeout=600) for run in runs]):
                    raise Failure("redis-benchmark failed")
                rate = requests * depth * len(tests) / (time.monotonic() - began)
            yield Row(f"{' and '.join(tests).upper()}, 25 clients each, pipelines of {depth}, {mode}: requests/s", rate)


def main() -> int:
    parser = new_parser(__doc__)
    parser.add_argument("--python", help="a Python that has rq and celery[redis] (default: a throwaway virtual environment)")
    parser.add_argument("--only", choices=["jobs", "share", "throughput"], action="append", help="may be repeated")
    parser.add_argument("--mode", choices=list(MODES), action="append", help="stale is --no-read-your-writes (default: both)")
    parser.add_argument("--requests", type=int, default=200_000, help="round trips of each throughput run")
    options = parse_with_previous(parser)
    modes = options.mode or list(MODES)
    install_packages("bench-ambassador")
    with tempfile.TemporaryDirectory() as environment:
        python = options.python or f"{environment}/bin/python"
        parts: dict[str, Part] = {
            "jobs": lambda programs: jobs(programs / "coterie", python, modes),
            "share": lambda programs: share(programs / "coterie", modes),
            "throughput": lambda programs: throughput(programs / "coterie", modes, options.requests),
        }
        parts = {name: parts[name] for name in options.only or parts}
        if "jobs" in parts and not options.python:
            subprocess.run([sys.executable, "-m", "venv", environment], timeout=300, check=True)
            subprocess.run([python, "-m", "pip", "install", "--quiet", "rq", "celery[redis]"], timeout=600, check=True)
        isolate()
        return report(parts, options.binaries, options.previous)
