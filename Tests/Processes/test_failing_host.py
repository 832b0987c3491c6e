"""A host on which a job's command fails at once, beside shards that last until the test lets them end."""

import json

import pytest
from cluster import TIMEOUT, until

#: The failures on n1 begin once another node runs a shard, however slowly the leaves start. Only the leaf that has made the mark may touch it.
FAILS_ON_N1 = """
if [ $COTERIE_NODE = n1 ]; then
    until [ -e /var/board/began ]; do sleep 0.05; done
    echo "No module named 'model'" >&2; exit 1
fi
touch /var/board/began 2>/dev/null || [ -e /var/board/began ]
"""
WORK = "until [ -e /var/board/go ]; do sleep 0.05; done; echo $COTERIE_SHARD"
ERROR = "exit code 1: No module named 'model'"


@pytest.fixture
def cluster(new_cluster):
    """Three nodes with two slots each. The leaves of the template leaf.json have the directory `board` as /var/board."""
    with new_cluster(3, "--cores", "6") as cluster:
        (board := cluster.directory / "board").mkdir()
        board.chmod(0o777)
        leaf = {"name": "leaf", "image": "localhost/host", "volumeMounts": [{"name": "v", "mountPath": "/var/board"}]}
        volumes = [{"name": "v", "hostPath": {"path": str(board)}}]
        (cluster.directory / "leaf.json").write_text(json.dumps({"spec": {"containers": [leaf], "volumes": volumes}}))
        yield cluster


def finish(cluster, notice, *words):
    """Runs `scatter`, and ends the long shards once it has printed `notice`. Returns its exit code, output and messages."""
    log = cluster.directory / "job.log"
    with cluster.client().running("job", "scatter", *words) as process:
        until(f"the client says: {notice}", lambda: notice in log.read_text() or process.poll() is not None)
        assert process.poll() is None, log.read_text()
        (cluster.directory / "board/go").touch()
        return process.wait(2 * TIMEOUT), (cluster.directory / "job.out").read_text(), log.read_text()


def numbers(shards):
    return "".join(f"{shard}\n" for shard in shards)


@pytest.mark.parametrize("shards", [24, 120])
def test_a_failing_host_is_named_and_costs_no_shard(cluster, shards):
    notice = f"gather j avoids node n1 for now: {ERROR}"
    code, output, said = finish(cluster, notice, "--name", "j", "--template", "leaf.json", "--index", str(shards), "--leaf", FAILS_ON_N1 + WORK)
    assert (code, output) == (0, numbers(range(shards))), said
    assert f"node n1 was left out, because the job works elsewhere but not there (n1: {ERROR})" in said


def test_the_last_stage_of_a_pipeline_names_the_host_of_an_earlier_one(cluster):
    cluster.client().run("scatter", "--detach", "--name", "first", "--template", "leaf.json", "--index", "24", "--leaf", FAILS_ON_N1 + WORK)
    code, output, said = finish(cluster, f"gather first avoids node n1 for now: {ERROR}", "--from", "first", "--lines", "6", "--leaf", "cat")
    assert (code, output) == (0, numbers(range(24))), said
    assert "node n1 was left out" in said


def test_only_the_shard_that_fails_everywhere_fails(cluster):
    leaf = f"{FAILS_ON_N1} [ $COTERIE_SHARD != 9 ] || exit 3; {WORK}"
    code, output, said = finish(cluster, "avoids node n1", "--template", "leaf.json", "--index", "24", "--leaf", leaf)
    assert (code, output) == (7, numbers(shard for shard in range(24) if shard != 9)), said
    assert "23 of 24 shards succeeded, 1 failed" in said and "(attempts: 4)" in said


def test_one_crash_leaves_no_host_out(cluster):
    client = cluster.client()
    leaf = "[ $COTERIE_SHARD.$COTERIE_ATTEMPT != 2.1 ] || kill -SEGV $$; sleep 0.5; echo $COTERIE_SHARD"
    done = client.attempt("scatter", "--name", "j", "--index", "24", "--leaf", leaf)
    assert (done.returncode, done.stdout) == (0, numbers(range(24))), done.stderr
    job = client.json("gather", "show", "j")
    assert (job["retried"], job.get("unfitNodes"), "avoids" in done.stderr) == (1, None, False)


def test_a_hopeless_job_lets_its_running_shard_finish(cluster):
    """All leaves are on one node, so that none is avoided."""
    leaf = f"[ $COTERIE_SHARD = 0 ] || exit 65; {WORK}"
    flags = ["--template", "leaf.json", "--parallel", "2", "--on", "kubernetes.io/hostname=n0", "--index", "120"]
    code, output, said = finish(cluster, "100 shards have failed and none has succeeded", *flags, "--leaf", leaf)
    assert (code, output) == (7, "0\n"), said
