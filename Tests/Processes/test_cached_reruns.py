"""A rerun with the result cache takes its keys from the earlier job, and still notices every change."""

import os
import random
from pathlib import Path

FILES, FILE_BYTES = 6, 1_500_000
#: Prints a checksum, and a random word that shows whether the shard has run again.
LEAF = 'echo $(cat "$1" shipped | cksum) $(head -c 8 /dev/urandom | od -An -tx8)'
#: Without an overlay, the agent would write a copy of the shipped file for each leaf.
OVERLAY = "--setup", "true", "--cache-setup"


def change_last_byte(path):
    """Keeps the size and the modification time."""
    before, data = path.stat(), path.read_bytes()
    path.write_bytes(data[:-1] + bytes([data[-1] ^ 1]))
    os.utime(path, ns=(before.st_atime_ns, before.st_mtime_ns))


def written(node):
    """The bytes that the agent has written to files and sockets, which include all that a root fetches."""
    counts = dict(line.split(": ") for line in Path(f"/proc/{node.process.pid}/io").read_text().splitlines())
    return int(counts["wchar"])


def test_a_rerun_does_not_read_unchanged_input(new_cluster):
    with new_cluster(1) as cluster:
        client, top, rng = cluster.client(), cluster.directory, random.Random(1)
        names, outputs, costs = [f"in/{number}" for number in range(FILES)], [], []
        (top / "in").mkdir()
        for name in [*names, "shipped"]:
            (top / name).write_bytes(rng.randbytes(FILE_BYTES))

        def run(*flags):
            """Returns the shards whose output differs from that of the last run."""
            before = written(cluster.nodes[0])
            job = client.run("scatter", "--detach", "--cache", "--files", "in/*", "--file", "shipped", "--leaf", LEAF, *OVERLAY, *flags).strip()
            outputs.append(client.run("gather", "result", job).splitlines())
            costs.append(written(cluster.nodes[0]) - before)
            shards = client.run("gather", "shards", job).splitlines()[1:]
            assert all(name in line for name, line in zip(names, shards, strict=True)), shards
            return [number for number in range(FILES) if len(outputs) == 1 or outputs[-1][number] != outputs[-2][number]]

        everything = list(range(FILES))
        assert run() == everything
        # A stalled client cuts its segments elsewhere, and the root then reads them. So one cheap rerun is enough.
        for _ in range(5):
            assert run() == []
            if costs[-1] < FILE_BYTES / 2:
                break
        assert costs[-1] < FILE_BYTES / 2, costs
        change_last_byte(top / "in/4")
        assert run() == [4]
        change_last_byte(top / "shipped")
        assert run() == everything
        assert run("--refresh") == everything
        assert run() == []
        # Equal files have separate results, also when only the first of them gets its key from the earlier job.
        rows = "sample,reads\n" + "same,in/0\n" * 3
        seen = []
        for extra in ("", "", "same,in/0\n"):
            (top / "rows.csv").write_text(rows + extra)
            seen.append(client.run("scatter", "--cache", "--rows", "rows.csv", "--file-column", "reads", "--leaf", "head -c 8 /dev/urandom | od -An -tx8").split())
        assert seen[0] == seen[1] == seen[2][:3]
        assert len(set(seen[2])) == 4
