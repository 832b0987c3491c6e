"""Results stay while any node has room for them, and a full store says how to free it."""

import re
import subprocess
import time

import hosts
import pytest
from cluster import TIMEOUT, isolate_mounts, until
from test_chains import ran, shell, stored

CACHED = ["scatter", "--cache", "--grid", "k=1..12", "--leaf", "head -c 200000 /dev/urandom | base64"]
#: The second branch comes when the first has ended.
PIPELINE = """
    stage() { coterie scatter --detach --strict --cache $FLAG "$@"; }
    made=$(stage --grid day=$DAY --grid k=1..2 --leaf 'seq $day$k 400000 > "$COTERIE_OUT/n"')
    left=$(stage --each $made --leaf 'tac n > "$COTERIE_OUT/left"')
    coterie gather wait $left >&2
    right=$(stage --each $made --leaf 'cksum < n > "$COTERIE_OUT/right"')
    coterie scatter --strict --cache --each $left --each $right --leaf 'cksum < left; cat right'
"""
SERIAL = "for k in 1 2; do seq $DAY$k 400000 | tac | cksum; seq $DAY$k 400000 | cksum; done"


@pytest.mark.parametrize(("megabytes", "seconds"), [(128, 0), pytest.param(1024, 60, marks=pytest.mark.long)])
def test_a_small_disk_costs_no_result(new_cluster, megabytes, seconds):
    """The disks have 500 MB, 20 GB and 20 GB. Other jobs run, and then other files fill the small disk."""
    cluster = new_cluster()
    isolate_mounts()
    for node, size in zip(cluster.nodes, ["500m", "20g", "20g"], strict=True):
        node.data.mkdir()
        hosts.run(["mount", "-t", "tmpfs", "-o", f"size={size},mode=755", "tmpfs", str(node.data)])
        cluster.cleanup.callback(hosts.run, ["umount", "--lazy", str(node.data)])
    with cluster:
        client, small = cluster.client(), cluster.nodes[0]
        cached = client.run(*CACHED)
        text = "".join(f"{number}\n" for number in range(1_000_000))
        assert client.run("scatter", "--name", "kept", "--keep", "720h", "--leaf", "cat", stdin=text) == text
        for _ in range(megabytes // 128):
            client.run("scatter", "--index", "16", "--leaf", "head -c 8M /dev/urandom", "--merge", "wc -c")
        assert stored(small) > 0
        (small.data / "filler").touch()

        def is_emptied():
            """The filler takes the room that the node makes, because a node with many copies would otherwise rightly keep some."""
            shell(client, f"cd {small.data}; fallocate -l $(($(stat -c %s filler) + ($(df --output=avail -m . | tail -1) - 40) * 1048576)) filler")
            return stored(small) == 0

        until("the small node has moved its copies", is_emptied)
        time.sleep(seconds)
        (small.data / "filler").unlink()
        assert client.run(*CACHED, "--name", "again") == cached and ran(client, "again") == 0
        assert not any(job.get("resultsRemoved") for job in client.json("gather", "list")["gathers"])
        cluster.kill(["n1"], with_pods=True)
        assert client.run("gather", "result", "kept") == text


@pytest.mark.long
def test_a_lack_of_room_names_the_absent_node_that_has_some(new_cluster):
    cluster = new_cluster()
    cluster.nodes[1].flags += ["--job-storage", "32MiB"]
    with cluster:
        client = cluster.nodes[0].client
        cluster.kill(["n2"], with_pods=True)
        job = client.run("scatter", "--detach", "--index", "20", "--leaf", "head -c 2M /dev/urandom").strip()
        reasons = until("the job waits for room", lambda: [text for text in client.json("gather", "show", job).get("waiting", []) if "no room" in text])
        assert "no copy reaches n2" in reasons[0] and "bring back n2" in reasons[0]
        cluster.start(["n2"])
        client.run("gather", "wait", job)


@pytest.mark.long
def test_a_lack_of_room_blames_no_node_that_was_not_asked(new_cluster):
    """After two refusals, the third node alone cannot take two copies."""
    with new_cluster(3, "--job-storage", "32MiB") as cluster:
        client = cluster.client()
        job = client.run("scatter", "--detach", "--copies", "3", "--index", "11", "--leaf", "head -c 2M /dev/urandom").strip()
        client.run("gather", "wait", job)
        refusal = client.attempt("scatter", "--index", "1", "--leaf", "true").stderr
        assert "no room" in refusal and "bring back" not in refusal, refusal


def test_one_large_node_keeps_what_two_small_ones_cannot(new_cluster):
    cluster = new_cluster()
    for node in cluster.nodes[1:]:
        node.flags += ["--job-storage", "32MiB"]
    with cluster:
        client = cluster.client()
        sums = [shell(client, f"coterie scatter --name j{n} --index 6 --leaf 'head -c 2500000 /dev/urandom' | cksum") for n in range(6)]
        assert [shell(client, f"coterie gather result j{n} | cksum") for n in range(6)] == sums


@pytest.mark.parametrize(("nodes", "budget", "runs"), [(1, "32MiB", 5), pytest.param(3, "64MiB", 30, marks=pytest.mark.long)])
def test_intermediate_stages_make_room(new_cluster, nodes, budget, runs):
    """Each run stores 10.8 MB."""
    with new_cluster(nodes, "--job-storage", budget) as cluster:
        client = cluster.client()
        kept = client.run("scatter", "--name", "kept", "--keep", "7d", "--index", "1", "--leaf", "seq 100000")
        for day in range(1, runs + 1):
            assert shell(client, f"DAY={day} FLAG=--intermediate{PIPELINE}") == shell(client, f"DAY={day}; {SERIAL}")
        lines = client.run("gather", "list").splitlines()
        assert " removed " in lines[2] and " 5.1Mi " in lines[-4], lines
        for command in ("result", "attach"):
            client.run("gather", command, lines[2].split()[0], code=4)
        assert client.run("gather", "result", "kept") == kept


def test_unread_stages_stay_and_the_advice_frees_room(new_cluster):
    with new_cluster(1, "--job-storage", "32MiB") as cluster:
        client = cluster.client()
        for day in (1, 2):
            assert shell(client, f"DAY={day} FLAG={PIPELINE}") == shell(client, f"DAY={day}; {SERIAL}")
        small = ["scatter", "--index", "1", "--leaf", "echo hi"]
        refused = client.attempt(*small)
        jobs = client.json("gather", "list")["gathers"]
        assert refused.returncode != 0 and not any(job.get("resultsRemoved") for job in jobs), refused
        # A stage that only refers to its source runs although there is no room for input.
        (cluster.directory / "count").write_text("wc -l < n\n")
        assert client.run("scatter", "--each", jobs[0]["id"], "--file", "count", "--leaf", "sh count").split() == ["399990", "399989"]
        shell(client, re.search(r"coterie gather delete[ \w]+", refused.stderr)[0])
        assert client.run(*small) == "hi\n"


def test_up_passes_the_budget_on(programs, tmp_path):
    def coterie(*words):
        return subprocess.run([programs / "coterie", *words], env={"HOME": str(tmp_path), "PATH": "/usr/bin:/bin", "COTERIE_CLUSTER": "budget"},
                              stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=TIMEOUT, check=False)

    assert "at least 32MiB" in coterie("up", "--job-storage", "1MiB").stderr
    assert coterie("up", "--detach", "--name", "budget", "--nodes", "1", "--job-storage", "32MiB").returncode == 0
    try:
        failed = coterie("scatter", "--index", "20", "--leaf", "head -c 2M /dev/zero", "--merge", "wc -c")
        assert "of 32 MiB" in failed.stderr, failed
    finally:
        assert coterie("down", "budget", "--delete-data").returncode == 0
