"""Measures how long three nodes take to recover from damaged, full and wiped disks, to a tenth of a second. Needs root."""

import contextlib
import errno
import shutil
import socket
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from bench.options import parse_with_previous, parser_with_parts
from bench.report import Part, report
from bench.rows import Row
from cluster import Cluster, Node, until

DISK, SEGMENT_BYTES, PAGE_BYTES = "160m", 16 << 20, 4_096
BODY = b"x" * 60_000
PUT_SECONDS = 2


def puts(node: Node, count: int) -> bool:
    """Whether all are acknowledged."""
    with contextlib.suppress(OSError), socket.create_connection((node.queue_ip, node.queue_port), PUT_SECONDS) as connection:
        connection.sendall(b"put 0 0 60 %d\r\n%s\r\n" % (len(BODY), BODY) * count)
        with connection.makefile("rb") as answers:
            return all(answers.readline().startswith(b"INSERTED") for _ in range(count))
    return False


def seconds_until(what: str, probe: Callable[[], bool]) -> float:
    began = time.monotonic()
    until(what, probe)
    return time.monotonic() - began


def leader_and_follower(cluster: Cluster) -> tuple[Node, Node]:
    leader = cluster.leader()
    return cluster[leader], cluster[cluster.others(leader)[0]]


def applied(node: Node) -> int:
    return int(node.client.json("status")["appliedIndex"])


@contextlib.contextmanager
def full_disks(nodes: list[Node], writer: Node) -> Iterator[None]:
    """The block begins when puts through `writer` have used up the journals' reserves too."""
    def have_spares() -> bool:
        return all(any(path.stat().st_size == SEGMENT_BYTES for path in node.data.glob(f"journal/{kind}-*"))
                   for node in nodes for kind in ("segment", "spare"))

    def are_full() -> bool:
        puts(writer, 20)
        return all("nothing is acknowledged" in (node.cluster.directory / f"{node.name}.log").read_text() for node in nodes)

    # With less room than the third, two nodes would stop all writes before that one is full.
    until("every node has a spare segment", have_spares)
    for node in nodes:
        with open(node.data / "filler", "wb", buffering=0) as filler:
            try:
                while True:
                    filler.write(BODY)
            except OSError as error:
                if error.errno != errno.ENOSPC:
                    raise
    until("the journals are full", are_full)
    yield
    for node in nodes:
        (node.data / "filler").unlink()


def damaged(programs: Path) -> Iterator[Row]:
    """a follower restarts with a zeroed page in its journal"""
    with Cluster(programs) as cluster:
        leader, node = leader_and_follower(cluster)
        for _ in range(20):
            until("a put", lambda: puts(node, 1))
        cluster.kill([node.name])
        with open(max(node.data.glob("journal/segment-*")), "r+b") as segment:
            segment.seek(segment.read().index(BODY[:PAGE_BYTES]))
            segment.write(bytes(PAGE_BYTES))
        node.client.run("journal", "verify", "--data", str(node.data), code=1)
        index = applied(leader)

        def has_healed() -> bool:
            return applied(node) >= index and not any(node.data.glob("journal/damaged-*")) and not (node.data / "journal/recovery").exists()

        node.start()
        yield Row("from the start until the journal has healed, s", seconds_until("the journal heals", has_healed), most=5)


def one_full(programs: Path) -> Iterator[Row]:
    """a follower's full disk has space again"""
    with Cluster(programs, tmpfs=DISK) as cluster:
        leader, node = leader_and_follower(cluster)
        with full_disks([node], leader):
            until("the others go on", lambda: puts(leader, 20))
            index = applied(leader)
        yield Row("until the node has caught up, s", seconds_until("the node catches up", lambda: applied(node) >= index), most=2.5)


def all_full(programs: Path) -> Iterator[Row]:
    """three full disks have space again"""
    with Cluster(programs, 3, "--min-free-disk", "0", tmpfs=DISK) as cluster:
        node = cluster.nodes[0]
        with full_disks(cluster.nodes, node):
            until("puts are refused", lambda: not puts(node, 1))
        yield Row("until a put is acknowledged, s", seconds_until("a put", lambda: puts(node, 1)), most=3)


def wiped(programs: Path) -> Iterator[Row]:
    """a follower restarts without its data"""
    with Cluster(programs) as cluster:
        leader, node = leader_and_follower(cluster)

        def voters() -> set[str]:
            return {member["id"] for member in leader.client.json("members")["members"] if member["role"] in ("leader", "voter")}

        before = voters()
        cluster.kill([node.name])
        shutil.rmtree(node.data)
        cluster.start([node.name])
        seconds = seconds_until("the node votes again", lambda: len(now := voters()) == len(before) and now != before)
        yield Row("until its new id votes in place of the old, s", seconds, most=15)


PARTS: dict[str, Part] = {"damaged": damaged, "one-full": one_full, "all-full": all_full, "wiped": wiped}


def main() -> int:
    options = parse_with_previous(parser_with_parts(__doc__, PARTS))
    return report({name: PARTS[name] for name in options.parts}, options.binaries, options.previous)
