"""A slow setup is named and keeps its job from no other node. One that kills its leaf or root does not do so for ever."""

import time

import pytest
from cluster import until

HANGS_ON_N0 = "[ $COTERIE_NODE != n0 ] || sleep 600"
KILLS_LEAF = "kill -9 $PPID"


def submit(client, name, *words):
    client.run("scatter", "--detach", f"--name={name}", *words)


def show(client, name):
    return client.json("gather", "show", name)


def leaves(client, name):
    """The nodes of the job's leaves."""
    return sorted(node for pod, node in show(client, name).get("podNodes", {}).items() if "-leaf-" in pod)


def start_on_n0(cluster, jobs):
    client = cluster.client()
    for name in cluster.others("n0"):
        client.run("cordon", name)
    for name, words in jobs.items():
        submit(client, name, *words)
    until("the leaves run", lambda: all(leaves(client, name) for name in jobs))
    for name in cluster.others("n0"):
        client.run("uncordon", name)


def test_a_setup_that_hangs_or_kills_its_leaf_on_one_node_moves(new_cluster):
    with new_cluster(2, "--cores=16") as cluster:
        client, node = cluster.client(), ["--leaf", "echo $COTERIE_NODE"]
        jobs = {
            "single": ["--index=1", "--shard-timeout=10s", "--setup", HANGS_ON_N0, *node],
            "fixed": ["--index=1", "--parallel=1", "--setup", HANGS_ON_N0, *node],
            "cached": ["--index=2", "--cache-setup", "--setup", HANGS_ON_N0, *node],
            "killing": ["--index=1", "--parallel=1", "--setup", f"[ $COTERIE_NODE != n0 ] || {KILLS_LEAF}", *node],
        }
        start_on_n0(cluster, jobs)
        submit(client, "hopeless", "--index=1", "--setup", KILLS_LEAF, *node)
        submit(client, "merge", "--index=1", "--merge", KILLS_LEAF, *node)
        submit(client, "limited", "--index=1", "--deadline=5s", "--setup", "sleep 600", *node)
        assert {name: set(client.run("gather", "attach", name).split()) for name in jobs} == {name: {"n1"} for name in jobs}
        for name, cause in [("hopeless", "a leaf ended 3 times during the setup (the container leaf ended with exit code 137)"),
                            ("merge", "the root pod failed"), ("limited", "deadline")]:
            done = client.attempt("gather", "wait", name)
            assert done.returncode != 0 and cause in done.stdout + done.stderr


@pytest.mark.long
def test_a_sound_slow_setup_is_named_and_finishes(new_cluster):
    with new_cluster(4, "--cores=16") as cluster:
        client = cluster.client()
        span = "date +%s.%N; sleep 10; date +%s.%N"
        with client.running("slow", "scatter", "--name=slow", "--index=4", "--parallel=1", "--shard-timeout=15s",
                            "--setup", "sleep 45", "--leaf", span) as scatter:
            named = "the setup has been running for over 20s on node "
            until("the job names its setup", lambda: named in str(show(client, "slow").get("waiting")))
            assert named in str(client.json("status")["problems"]["items"])
            until("one more node is tried", lambda: len(set(leaves(client, "slow"))) == 2)
            until("the surplus leaf goes", lambda: len(leaves(client, "slow")) == 1, 90)
            assert scatter.wait(120) == 0
        times = [float(line) for line in (cluster.directory / "slow.out").read_text().split()]
        assert len(times) == 8 and times == sorted(times)
        assert named in (cluster.directory / "slow.log").read_text()


@pytest.mark.long
def test_the_advice_about_a_hung_setup_works(new_cluster):
    with new_cluster(1) as cluster:
        client = cluster.client()
        submit(client, "j", "--index=1", "--setup", "[ $(date +%s) -gt $LATER ] || sleep 600", "--leaf", "echo done",
               f"--env=LATER={int(time.time()) + 15}")
        (problem,) = until("status lists the job", lambda: [item for item in client.json("status")["problems"]["items"]
                                                            if "the setup has been running" in str(item)])
        assert "coterie delete pod gather-j-leaf-0" in str(problem)
        client.run("delete", "pod", "gather-j-leaf-0")
        assert client.run("gather", "attach", "j") == "done\n"
