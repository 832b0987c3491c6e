"""Gates for the bytes that cross a client's link."""

import os
from pathlib import Path

from bench.rows import Limit, Row
from cluster import Client, Cluster
from engine_gates.common import LAPTOP, laptop, shell, traffic, write_random_lines

MEGABYTE = 1_000_000


def _moved(cluster: Cluster, client: Client, command: str) -> tuple[int, int]:
    """The bytes that the laptop receives and sends for a command."""
    before = traffic(cluster, LAPTOP)
    shell(client, command)
    after = traffic(cluster, LAPTOP)
    return after[0] - before[0], after[1] - before[1]


def gate_uploads(binaries: Path) -> list[Row]:
    """The same input and files again, with other times; and text on a network link."""
    with Cluster(binaries, 3, hosts=True) as cluster, laptop(cluster) as client:
        home = Path(client.directory)
        (home / "project").mkdir()
        lines = write_random_lines(home / "input", 20 * MEGABYTE)
        for number, size in enumerate([6 * MEGABYTE] + [8_000] * 500):
            (home / "project" / f"{number}.bin").write_bytes(os.urandom(size))
        rows, total = [], "awk '{n += $1} END {print n}'"
        for title, size, command in (
            ("input and shipped files", 30, f"[ $(coterie scatter --workdir project --input input --leaf 'wc -l' | {total}) = {lines} ]"),
            ("--files", 6, "coterie scatter --files 'project/?.bin' --leaf 'md5sum $1' | md5sum --check --quiet"),
        ):
            shell(client, command + " && touch input project/*")
            rows.append(Limit(f"the same {title} again: % uploaded", _moved(cluster, client, command)[1] / size / MEGABYTE * 100, most=5))
        shell(client, "seq 2000000 > text")
        received, sent = _moved(cluster, client, "coterie scatter --input text --leaf cat | cmp - text")
        share = (received + sent) / 2 / (home / "text").stat().st_size
        return [*rows, Limit("text through cat: bytes on the link ÷ its size, both ways", share, most=0.5)]


def gate_ordered_output(binaries: Path) -> list[Row]:
    """Downloads of results that are finished in another order than they are printed."""
    with Cluster(binaries, 3, hosts=True) as cluster, laptop(cluster) as client:
        write_random_lines(Path(client.directory) / "input", 60 * MEGABYTE)
        leaf = "sleep 0.$((COTERIE_SHARD * 7 % 10)); cat"
        commands = {
            "scatter": f"coterie scatter --name j --input input --bytes 200000 --parallel 32 --leaf '{leaf}' | cmp - input",
            "gather result": "coterie gather result j | cmp - input",
        }
        return [
            Limit(f"ordered output of {name}: bytes downloaded ÷ its size", _moved(cluster, client, command)[0] / 60 / MEGABYTE, most=1.15)
            for name, command in commands.items()
        ]
