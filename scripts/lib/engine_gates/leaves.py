"""Gates for leaves on demand."""

from pathlib import Path

from bench.rows import Limit, Row
from cluster import Cluster
from engine_gates.common import await_running, shell


def gate_many_jobs(binaries: Path) -> list[Row]:
    """Twenty wide jobs at once on a node with 64 cores."""
    with Cluster(binaries, 1, "--cores", "64") as cluster:
        client, names = cluster.client(), [f"job-{number}" for number in range(20)]
        for name in names:
            client.run("scatter", "--index", "64", "--leaf", "sleep 0.5", "--detach", "--name", name)
        finished = sum(client.attempt("gather", "wait", name, seconds=300).returncode == 0 for name in names)
        return [Limit("concurrent jobs on 64 cores that finish, of 20", finished, least=20)]


def gate_one_line(binaries: Path) -> list[Row]:
    """The pods of a job of one line on 64 cores."""
    with Cluster(binaries, 1, "--cores", "64") as cluster:
        client = cluster.client()
        shell(client, "(sleep 1; echo 600) | coterie scatter --args --leaf 'sleep $1' --detach --name line")
        await_running(client, "line", 1)
        return [Limit("a one-line job on 64 cores: pods", len(client.json("get", "pods")["items"]), most=2)]
