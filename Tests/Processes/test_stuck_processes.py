"""A root or leaf that is stuck on a healthy node is replaced, and sound work is not. SIGSTOP stands for a deadlock."""

import contextlib
import os
import pwd
import signal
from pathlib import Path

import pytest
import stand_ins
from cluster import until, workspace

FREEZES_ONCE = "[ $COTERIE_ATTEMPT -gt 1 ] || { sleep 4; kill -STOP $PPID; sleep 600; }; echo attempt $COTERIE_ATTEMPT"


def submit(client, name, *words):
    client.run("scatter", "--detach", f"--name={name}", *words)


def show(client, name):
    return client.json("gather", "show", name)


def waits(client, name):
    return "; ".join(show(client, name).get("waiting", []))


def problems(client):
    return str(client.json("status")["problems"]["items"])


def freeze_root(cluster, name):
    """Waits until the root has reported a running shard."""
    until("a shard runs", lambda: show(cluster.client(), name)["shards"]["running"])
    found = []
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            is_root = (process / "cmdline").read_bytes().split(b"\0")[1:2] == [b"root"]
            if is_root and f"COTERIE_POD=gather-{name}-root\0".encode() in (process / "environ").read_bytes():
                found.append(int(process.name))
    (root,) = found
    os.kill(root, signal.SIGSTOP)


def test_stuck_roots_and_leaves_are_replaced(new_cluster):
    cluster = new_cluster(2, "--silent-node-grace=16s", "--cores=8")
    cluster["n1"].flags.append("--tag=host=n1")
    with cluster:
        client, root = cluster.client(), f"root{os.getpid()}"
        cluster.await_level()
        submit(client, root, "--index=1", "--leaf", "sleep 15; echo attempt $COTERIE_ATTEMPT")
        submit(client, "leaf", "--index=1", "--retries=0", "--leaf", FREEZES_ONCE)
        submit(client, "tied", "--index=1", "--parallel=1", "--on=host=n1", "--leaf", FREEZES_ONCE)
        submit(client, "quiet", "--index=1", "--setup", "sleep 20", "--leaf", "sleep 20; echo attempt $COTERIE_ATTEMPT")
        freeze_root(cluster, root)
        with client.running("follower", "gather", "attach", root):
            until("the job names its root", lambda: "its root on n" in waits(client, root) and "is stuck" in problems(client))
            until("the job names its leaf", lambda: "a leaf on n1 is stuck" in waits(client, "tied"))
            until("its client says so", lambda: "is stuck" in (cluster.directory / "follower.log").read_text())
        results = {name: client.run("gather", "attach", name) for name in (root, "leaf", "tied", "quiet")}
        assert results == {root: "attempt 1\n", "leaf": "attempt 2\n", "tied": "attempt 2\n", "quiet": "attempt 1\n"}
        assert show(client, "quiet")["roots"] == 1


def test_a_deadline_holds_without_a_root(new_cluster):
    with new_cluster(1, "--cores=4") as cluster:
        client, frozen = cluster.client(), f"frozen{os.getpid()}"
        cluster.await_level()
        submit(client, frozen, "--index=2", "--deadline=15s", "--min-success=0.5", "--merge", "tr a-z A-Z",
               "--leaf", "[ $COTERIE_SHARD = 0 ] || sleep 600; echo done")
        until("one shard is done", lambda: show(client, frozen)["shards"]["successful"])
        freeze_root(cluster, frozen)
        client.run("cordon", "n0")
        submit(client, "unplaced", "--index=1", "--deadline=1s", "--leaf", "true")
        client.run("gather", "attach", "unplaced", code=6)
        assert "the deadline passed while the job had no root" in str(show(client, "unplaced"))
        client.run("uncordon", "n0")
        assert client.attempt("gather", "attach", frozen).stdout == "DONE\n"
        assert (show(client, frozen)["state"], show(client, frozen)["roots"]) == ("partial", 2)


@pytest.mark.long
def test_a_shard_that_always_freezes_its_leaf_fails(new_cluster):
    with new_cluster(1, "--silent-node-grace=10s") as cluster:
        cluster.await_level()
        done = cluster.client().attempt("scatter", "--index=1", "--retries=0", "--leaf", "kill -STOP $PPID; sleep 600", seconds=400)
        assert done.returncode == 1 and "lost" in done.stderr


def test_a_shared_directory_keeps_one_writer(new_cluster, programs):
    with workspace() as directory, new_cluster(2, "--shared-dir=/", "--silent-node-grace=3s", user=pwd.getpwnam("nobody"),
                                               programs=stand_ins.copy_programs(programs, directory)) as cluster:
        cluster.await_level()
        line = ("[ $COTERIE_ATTEMPT -gt 1 ] || { sleep 4; kill -STOP $PPID; while sleep 0.05; do echo first >>log; done; }; "
                "echo second >>log; sleep 1; echo last >>log")
        cluster.client().run("scatter", "--here", "--index=1", "--leaf", line)
        lines = (cluster.directory / "log").read_text().split()
        assert lines[0] == "first" and lines[-2:] == ["second", "last"]
