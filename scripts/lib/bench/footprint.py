"""Measures whether the agents' memory, descriptors and disk level off under many small jobs. Needs root.

Three nodes on loopback run 40 equal rounds of scatter jobs with three shards, and of queue jobs that are put, reserved and deleted. After
each round, once the pods are gone, every agent is sampled. Journals and caches grow and shrink in cycles, so the highest sample of the
last quarter is compared with the highest of the two before it. It is flat if it is at most 5 % higher, plus 1 MiB or 2 descriptors.
A cluster would keep all these scatter jobs, so they expire after a second. `scripts/bench growth` measures what kept jobs cost.
The log stays in memory until a snapshot, every 64 MiB, so a much shorter run shows growth.
Prints progress and a table on stderr, and one JSON object on stdout. It fails if something is not flat, since that is a leak.
"""

import argparse
import contextlib
import os
import socket
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from bench.options import parse_with_previous
from bench.report import report
from bench.rows import Limit, Row
from cluster import TIMEOUT, Cluster, Failure, Node, new_parser, until

ROUNDS = 40
BATCH = 250
# The growth that counts as noise, in each measure's unit and as a share.
NOISE = {"memoryMiB": 1, "descriptors": 2, "diskMiB": 1}
NOISE_SHARE = 0.05


def cycle_jobs(port: int, count: int) -> None:
    """Puts, reserves and deletes this many jobs in pipelined batches."""
    with socket.create_connection(("127.0.0.1", port), TIMEOUT) as connection, connection.makefile("rb") as answers:
        def expect(word: bytes) -> list[bytes]:
            if (answer := answers.readline().split())[:1] != [word]:
                raise Failure(f"port {port} answered {answer} instead of {word!r}")
            return answer

        for start in range(0, count, BATCH):
            size = min(BATCH, count - start)
            connection.sendall(b"put 0 0 600 256\r\n%s\r\n" % (b"x" * 256) * size)
            for _ in range(size):
                expect(b"INSERTED")
            connection.sendall(b"reserve\r\n" * size)
            ids = []
            for _ in range(size):
                _, job, length = expect(b"RESERVED")
                answers.read(int(length) + 2)
                ids.append(job)
            connection.sendall(b"".join(b"delete %s\r\n" % job for job in ids))
            for _ in range(size):
                expect(b"DELETED")


def scatter(node: Node) -> None:
    if (output := node.client.run("scatter", "--keep", "1s", "--index", "3", "--leaf", "echo $COTERIE_SHARD")) != "0\n1\n2\n":
        raise Failure(f"a scatter job printed {output!r}")


def sample(node: Node) -> dict[str, float]:
    process = Path(f"/proc/{node.process.pid}")
    status = dict(line.split(":", 1) for line in (process / "status").read_text().splitlines())
    blocks = 0
    # The agent removes files and directories meanwhile.
    for parent, directories, files in os.walk(node.data):
        for name in directories + files:
            with contextlib.suppress(FileNotFoundError):
                blocks += Path(parent, name).lstat().st_blocks
    return {"memoryMiB": round(int(status["RssAnon"].split()[0]) / 1024, 1), "descriptors": len(os.listdir(process / "fd")),
            "diskMiB": round(blocks / 2048, 1)}


def share(total: int, part: int, parts: int) -> int:
    return total * (part + 1) // parts - total * part // parts


def measure(programs: Path, options: argparse.Namespace) -> dict[str, list[dict[str, float]]]:
    with Cluster(programs) as cluster, ThreadPoolExecutor(len(cluster.nodes)) as pool:
        nodes = cluster.nodes
        samples: dict[str, list[dict[str, float]]] = {node.name: [] for node in nodes}
        for turn in range(ROUNDS):
            list(pool.map(scatter, (nodes[job % len(nodes)] for job in range(share(options.scatter_jobs, turn, ROUNDS)))))
            count = share(options.queue_jobs, turn, ROUNDS)
            list(pool.map(cycle_jobs, (node.queue_port for node in nodes),
                          (share(count, part, len(nodes)) for part in range(len(nodes)))))
            until("the pods are gone", lambda: not nodes[0].client.json("get", "pods")["items"])
            for node in nodes:
                samples[node.name].append(sample(node))
            print(f"round {turn + 1}:", *(list(series[-1].values()) for series in samples.values()), file=sys.stderr)
        return samples


def run(programs: Path, options: argparse.Namespace) -> Iterator[Row]:
    for name, series in measure(programs, options).items():
        for key, noise in NOISE.items():
            peaks = [max(one[key] for one in series[start:start + ROUNDS // 4]) for start in range(0, ROUNDS, ROUNDS // 4)]
            yield from (Row(f"{name} {key}, highest in quarter {quarter}", peak) for quarter, peak in enumerate(peaks[:3], 1))
            yield Limit(f"{name} {key}, highest in quarter 4", peaks[3], most=max(peaks[1:3]) * (1 + NOISE_SHARE) + noise)


def main() -> int:
    parser = new_parser(__doc__)
    parser.add_argument("--scatter-jobs", type=int, default=10_000, metavar="N", help="default 10,000")
    parser.add_argument("--queue-jobs", type=int, default=1_000_000, metavar="N", help="default 1,000,000")
    options = parse_with_previous(parser)
    if min(options.scatter_jobs, options.queue_jobs) < 0:
        parser.error("the numbers of jobs cannot be negative")
    return report({"footprint": lambda programs: run(programs, options)}, options.binaries, options.previous,
                  scatterJobs=options.scatter_jobs, queueJobs=options.queue_jobs)
