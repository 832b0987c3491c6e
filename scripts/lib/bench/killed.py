"""How long the locks and jobs of killed processes stay taken: `kill -9` of the holder of an election, of a worker, and of an agent whose
client holds a job; milliseconds until the next one has it. All leases last an hour. Prints a table on stderr and one JSON object on stdout.
"""
import signal
import socket
import subprocess
import time

from bench.options import parse_with_previous
from bench.peers import Coterie, Workshop
from bench.report import report
from bench.rows import rows_of
from cluster import new_parser

# What the holder runs: tells that it has begun, and then never ends by itself.
COMMAND = "echo begun; exec sleep 100000"


class Candidate:
    """A process that waits for a lock or a job, and prints a line when its command begins."""

    def __init__(self, shop, cluster, node, words):
        self.process = shop.start(shop.coterie, "--address", cluster[node].socket, *words, "--", COMMAND,
                                  env=shop.environment, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL)

    def begun(self):
        if self.process.stdout.readline() != b"begun\n":
            raise RuntimeError("a candidate ended before it had the lock or the job")
        return time.monotonic()


def chain(shop, cluster, words, trials):
    """One candidate after another is killed while the next one waits."""
    nodes = cluster.names
    holder = Candidate(shop, cluster, nodes[0], words)
    holder.begun()
    times = []
    for trial in range(trials):
        following = Candidate(shop, cluster, nodes[(trial + 1) % len(nodes)], words)
        # Until the next candidate waits at the cluster. Nothing tells when it does.
        time.sleep(0.3)
        killed = time.monotonic()
        holder.process.send_signal(signal.SIGKILL)
        times.append(1000 * (following.begun() - killed))
        holder.process.wait()
        holder = following
    holder.process.terminate()
    holder.process.wait()
    return times


def agents(cluster, trials):
    """A client holds a job over a connection to an agent that is killed; another client waits for the job elsewhere."""
    times = []
    for trial in range(trials):
        leader = cluster.leader()
        victim, other = cluster.others(leader)
        connections = [socket.create_connection(("127.0.0.1", cluster[node].queue_port), timeout=60) for node in (victim, other)]
        holder, waiting = connections
        tube = f"agents-{trial}".encode()
        holder.sendall(b"use %s\r\nput 0 0 3600 4\r\ntest\r\nwatch %s\r\nreserve\r\n" % (tube, tube))
        answers = b""
        while not answers.endswith(b"test\r\n"):
            answers += holder.recv(4096)
        waiting.sendall(b"watch %s\r\nreserve\r\n" % tube)
        time.sleep(0.3)
        killed = time.monotonic()
        cluster.send(victim, signal.SIGKILL)
        answers = b""
        while not answers.endswith(b"test\r\n"):
            answers += waiting.recv(4096)
        times.append(1000 * (time.monotonic() - killed))
        for connection in connections:
            connection.close()
        cluster.start_again(victim)
        cluster.await_agreement()
    return times


def run(programs, options):
    shop = Workshop(programs)
    try:
        cluster = Coterie(shop, "killed")
        cluster.client().run("queue", "put", "jobs", "--ttr", "1h", stdin="job")
        for name, measure in {
            "elect": lambda: chain(shop, cluster, ["elect", "boss", "--ttl", "1h"], options.trials),
            "work": lambda: chain(shop, cluster, ["work", "jobs"], options.trials),
            "agent": lambda: agents(cluster, max(1, options.trials // 5)),
        }.items():
            times = measure()
            yield from rows_of({"median": times, "maximum": max(times)}, f"{name} killed: ms until free")
    finally:
        shop.close()


def main():
    parser = new_parser(__doc__)
    parser.add_argument("--trials", type=int, default=50, metavar="N")
    options = parse_with_previous(parser)
    return report({"killed": lambda programs: run(programs, options)}, options.binaries, options.previous)
