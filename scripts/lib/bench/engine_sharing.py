"""The parts of scripts/bench engine for the sharing of cores, memory and disks between credentials."""

import time
from pathlib import Path

from bench.rows import Row
from cluster import Client, Cluster, until
from engine_gates.common import await_no_pods, await_running, shell


def runner(cluster: Cluster, name: str) -> Client:
    """A client with a credential of its own."""
    key = str(cluster.directory / f"{name}.key")
    cluster.client().run("credential", "create", "--role", "runner", "--file", key)
    client = Client(cluster.programs, cluster.directory, cluster.nodes[0].address)
    client.environment["COTERIE_KEY_FILE"] = key
    return client


def other_user(binaries: Path) -> list[Row]:
    """how long another credential's small job waits once a core is free"""
    with Cluster(binaries, 1, "--cores", "2") as cluster:
        operator = cluster.client()
        first, second = runner(cluster, "first"), runner(cluster, "second")

        small = ["scatter", "--index", "1", "--leaf", "date +%s.%N"]
        first.run("scatter", "--index", "500", "--parallel", "80", "--leaf", "sleep 600", "--detach", "--name", "wide")
        await_running(operator, "wide", 1)
        first.run("gather", "cancel", "wide")
        cancelled = time.time()
        rows = [Row("seconds until a small job starts after a cancelled wide job", float(second.run(*small)) - cancelled, most=1)]

        def delay_beside(name: str, jobs: int, running: int, *flags: str) -> float:
            """Ends one of the long shards once the small job waits for it."""
            await_no_pods(operator)
            leaf = "until [ -e /tmp/go ]; do sleep 0.05; done; rm /tmp/go"
            for number in range(jobs):
                first.run("scatter", "--index", "99", "--leaf", leaf, "--detach", "--name", f"{name}-{number}", *flags)
                await_running(operator, f"{name}-0", running)
            second.run(*small, "--detach", "--name", name, *flags)
            until("the small job waits", lambda: operator.json("gather", "show", name).get("waiting"))
            # Its leaf must have started, and the node revises its limits twice a second.
            time.sleep(2)
            freed = float(operator.run("exec", f"gather-{name}-0-leaf-0", "--", "sh", "-c", "touch /tmp/go; date +%s.%N"))
            second.run("gather", "wait", name)
            for number in range(jobs):
                first.run("gather", "cancel", f"{name}-{number}")
            return float(second.run("gather", "result", name)) - freed

        kibibytes = int(Path("/proc/meminfo").read_text().split()[1])
        rows.append(Row("seconds from a free core to its start, beside 3 jobs of long shards", delay_beside("long", 3, 2), most=1))
        delay = delay_beside("large", 1, 1, "--memory", f"{kibibytes * 6 // 10240}MiB")
        return [*rows, Row("the same beside a job that reserves the memory", delay, most=1)]


def disk_shares(binaries: Path) -> list[Row]:
    """another user's small job beside uncollected results"""
    with Cluster(binaries, 1, "--job-storage", "200MiB") as cluster:
        client = cluster.nodes[0].client
        for name in ("ann", "bob"):
            shell(client, f"coterie credential create --role runner --file {name}.key")
        ann, bob = (f"COTERIE_KEY_FILE={name}.key coterie --address {cluster.nodes[0].address}" for name in ("ann", "bob"))
        shell(client, f"{ann} scatter --name big --index 31 --leaf 'head -c 4M /dev/urandom' --detach && {ann} gather wait big")
        began = time.time()
        started = float(shell(client, f"echo a | {bob} scatter --leaf 'date +%s.%N'")) - began
        return [Row("another user's small job beside uncollected results: seconds to start", started, most=1)]
