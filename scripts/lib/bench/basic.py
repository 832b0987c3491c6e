"""First figures beside etcd and beanstalkd, each in turn on loopback: durable puts at 1 and 16 connections, the gap when the leader is
killed, start-up time and idle memory. Prints progress on stderr and one JSON object on stdout.

It builds the release programs first. The load generators are compiled from $COTERIE_PEERS (default Benchmarks).
"""
import json
import os
import platform
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path

from bench.options import parse_with_previous
from bench.peers import Beanstalkd, Coterie, Etcd, Workshop, etcd_figures, memory
from bench.report import report
from bench.rows import rows_of
from cluster import REPOSITORY, Client, default_binaries, install_packages, new_parser, note, program_directory


def bsload(program, address, connections, options):
    done = subprocess.run([program, "-a", address, "-m", "put", "-c", str(connections), "-t", str(options.seconds), "-s", "256"],
                          capture_output=True, text=True)
    return {key: value for key, value in json.loads(done.stdout).items() if key.startswith("put_") or key == "errors"}


def etcd_put(program, endpoints, clients, options):
    done = subprocess.run([program, "-eps", endpoints, "-op", "put", "-clients", str(clients), "-conns", str(clients),
                           "-secs", str(options.seconds), "-val", "256"], capture_output=True, text=True)
    return etcd_figures(done.stdout)


def failover(cluster, options):
    """One writer on a surviving node's queue port puts one job after another; the gap is the longest time between two
    acknowledgements around the kill."""
    gaps = []
    for trial in range(options.kills):
        leader = cluster.leader()
        survivor = cluster.others(leader)[0]
        connection = socket.create_connection(("127.0.0.1", cluster[survivor].queue_port))
        connection.settimeout(15)
        times, stop = [], threading.Event()

        def write():
            while not stop.is_set():
                connection.sendall(b"put 0 0 60 4\r\ntest\r\n")
                reply = b""
                while not reply.endswith(b"\r\n"):
                    got = connection.recv(256)
                    if not got:
                        return
                    reply += got
                times.append(time.monotonic())
        thread = threading.Thread(target=write, daemon=True)
        thread.start()
        time.sleep(0.5)
        killed = time.monotonic()
        cluster.send(leader, signal.SIGKILL)
        time.sleep(2.5)
        stop.set()
        thread.join()
        connection.close()
        around = [t for t in times if t >= killed - 0.2]
        gaps.append(1000 * max((b - a for a, b in zip(around, around[1:])), default=float("inf")))
        note(f"  kill {trial + 1}: {leader} gone, gap {gaps[-1]:.1f} ms")
        cluster.start_again(leader)
        cluster.await_agreement()
    return gaps


def startup_milliseconds(shop):
    client = Client(shop.binaries, Path(tempfile.mkdtemp(dir=shop.directory)))
    begun = time.monotonic()
    try:
        client.run("up", "--data", "nodes", "--detach")
        return 1000 * (time.monotonic() - begun)
    finally:
        client.attempt("down", "--data", "nodes")


def measure(shop, programs, options):
    # A run of the previous release that has failed may have left servers.
    shop.stop_all()
    shop.binaries = programs
    program = shop.compile_c(os.path.join(shop.peers, "queues/bsload.c"))
    etcd_program = shop.compile_go(os.path.join(shop.peers, "etcd/etcd_load.go"))
    puts = {}

    def take(system, connections, figures):
        puts.setdefault(f"{system}, {connections} connections", []).append(figures)
        note(f"  {system}, {connections} connections: {json.dumps(figures)}")
    for turn in range(options.rounds):
        for connections in (1, 16):
            cluster = Coterie(shop, f"c{turn}-{connections}")
            leader = cluster.leader()
            follower = cluster.others(leader)[0]
            for place, name in (("leader", leader), ("follower", follower)):
                figures = bsload(program, cluster[name].queue, connections, options)
                take(f"coterie through the {place}", connections, figures)
            cluster.stop()
            beanstalkd = Beanstalkd(shop, f"b{turn}-{connections}")
            figures = bsload(program, f"127.0.0.1:{beanstalkd.port}", connections, options)
            take("one beanstalkd -b -f 0", connections, figures)
            beanstalkd.stop()
            etcd = Etcd(shop, f"e{turn}-{connections}")
            take("etcd", connections, etcd_put(etcd_program, etcd.endpoints, connections, options))
            etcd.stop()
    yield from rows_of(puts)
    starts = [startup_milliseconds(shop) for _ in range(5)]
    cluster = Coterie(shop, "idle")
    yield from rows_of({"median": starts, "max": max(starts)}, "start-up of 3 nodes, ms")
    time.sleep(3)
    yield from rows_of([memory(node.process.pid) for node in cluster.nodes], "idle memory, MiB")
    try:
        gaps = failover(cluster, options)
    finally:
        cluster.stop()
    yield from rows_of({"min": min(gaps), "median": gaps, "max": max(gaps)}, "leader killed: gap, ms")


def main():
    parser = new_parser(__doc__, binaries=False)
    parser.add_argument("--kills", type=int, default=20, metavar="N")
    parser.add_argument("--seconds", type=float, default=5, metavar="S")
    parser.add_argument("--rounds", type=int, default=3, metavar="R")
    parser.add_argument("--no-build", action="store_true", help="take the programs in $COTERIE_BINARIES or .build/release as they are")
    options = parse_with_previous(parser)
    install_packages("bench")
    if not options.no_build:
        subprocess.run([REPOSITORY / "scripts/build-release"], stdout=sys.stderr, check=True)
    shop = Workshop(program_directory(default_binaries()))
    try:
        return report({"basic": lambda programs: measure(shop, programs, options)}, shop.binaries, options.previous,
                      kernel=platform.release(), versions=shop.versions())
    finally:
        shop.close()
