"""Gates for the data that moves between the stages of a chain."""

import os
from pathlib import Path

from bench.rows import Limit, Row
from cluster import Cluster, Failure

from engine_gates.common import await_no_pods, shell, traffic

HOSTS, FILES, FILE_BYTES, PARTS = 6, 24, 2_400_000, 12
#: A job of quick shards stays on its first leaf, which then fetches all the data. So the shards wait, and every machine spreads them.
WAIT = "sleep 0.5;"
#: Each first stage returns FILES × FILE_BYTES.
RETURN_FILES = f"--index {FILES} --leaf '{WAIT} head -c {FILE_BYTES} /dev/urandom > $COTERIE_OUT/$COTERIE_SHARD.raw'"
RETURN_KEYS = (f"--index {PARTS} --leaf '{WAIT} cd $COTERIE_OUT; for key in $(seq {FILES}); do "
               f"mkdir $key; head -c {FILE_BYTES // PARTS} /dev/urandom > $key/$COTERIE_SHARD; done'")
COPY_INPUT = """--cache --files 'in/*' --leaf 'tr ab ba < "$1" > "$COTERIE_OUT/${1##*/}"'"""
MEASURE_FILES = f"""--files '*.raw' --leaf '{WAIT} wc -c < "$1"'"""
MEASURE_KEYS = f"""--files '*/' --leaf '{WAIT} cat "$1"/* | wc -c'"""


def finish(cluster: Cluster, options: str) -> str:
    """Runs a job without fetching its results, and returns its id."""
    job = shell(cluster.client(), f"coterie scatter --detach {options}").strip()
    cluster.client().run("gather", "wait", job)
    return job


def links(cluster: Cluster, command: str) -> tuple[float, float]:
    """The bytes on the busiest link in one direction, and on all links, for each byte between the stages."""
    await_no_pods(cluster.client())
    before = [traffic(cluster, name) for name in cluster.names]
    if (output := shell(cluster.client(), command)) != f"{FILE_BYTES}\n" * FILES:
        raise Failure(f"{command} printed {output[:100]!r}")
    after = [traffic(cluster, name) for name in cluster.names]
    received, sent = ([(new[way] - old[way]) / (FILES * FILE_BYTES) for old, new in zip(before, after, strict=True)] for way in (0, 1))
    return max(received + sent), sum(sent)


def gate_chain(binaries: Path) -> list[Row]:
    """the bytes that a second stage and a cached rerun move between six hosts"""
    with Cluster(binaries, HOSTS, "--cores", "2", hosts=True) as cluster:
        files, _ = links(cluster, f"coterie scatter --from {finish(cluster, RETURN_FILES)} {MEASURE_FILES}")
        keys, _ = links(cluster, f"coterie scatter --from {finish(cluster, RETURN_KEYS)} {MEASURE_KEYS}")
        (cluster.directory / "in").mkdir()
        for number in range(FILES):
            (cluster.directory / f"in/{number}.raw").write_bytes(os.urandom(FILE_BYTES))
        both = f"coterie scatter --cache --from $(coterie scatter --detach {COPY_INPUT}) {MEASURE_FILES}"
        links(cluster, both)
        _, cached = links(cluster, both)
    return [Limit("a second stage over files: busiest link / data", files, most=0.4),
            Limit("a second stage that groups by key: busiest link / data", keys, most=0.5),
            Limit("two stages again, from the cache: all links / data", cached, most=0.05)]
