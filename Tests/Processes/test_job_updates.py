"""`gather update` changes a running job without ending a shard, and the change outlasts the root and the leader."""

import re
import time

import pytest
from cluster import until
from test_chains import shell


class Sweep:
    """A job whose shards note their start, and then wait until they are released."""

    def __init__(self, cluster, shards, *flags, then="echo $COTERIE_SHARD"):
        self.cluster, self.client = cluster, cluster.client()
        self.directory = self.client.directory
        self.directory.chmod(0o777)
        leaf = f"umask 0; cd {self.directory}; echo $COTERIE_SHARD >>starts; "
        leaf += f"until [ -e go ] || [ -e go$COTERIE_SHARD ]; do sleep 0.05; done; {then}"
        self.client.run("scatter", "--detach", "--name=j", f"--index={shards}", "--leaf", leaf, *flags)

    @property
    def starts(self):
        path = self.directory / "starts"
        return [int(word) for word in path.read_text().split()] if path.exists() else []

    @property
    def status(self):
        return self.client.json("gather", "show", "j")

    def await_starts(self, count):
        until(f"{count} shards have begun", lambda: len(self.starts) >= count)
        assert len(self.starts) == count

    def release(self, *shards):
        for shard in shards or [""]:
            (self.directory / f"go{shard}").touch()

    def update(self, *flags, starts=None):
        """Afterwards replaces the leader and the root, once `starts` shards have begun."""
        self.client.run("gather", "update", "j", *flags)
        if starts is not None:
            self.await_starts(starts)
        # A new root waits only for the attempts that the job's record has, which are those older than a second.
        until("the running shards are recorded", lambda: all(
            shard["milliseconds"] > 2000 for shard in self.client.json("gather", "shards", "j", "--running")["shards"]))
        leader = self.cluster.leader()
        self.client.run("transfer", self.cluster.others(leader)[0])
        until("there is a new leader", lambda: self.cluster.leader() != leader)
        root = self.client.json("get", "pod", "gather-j-root")["metadata"]["uid"]
        self.client.run("delete", "pod", "gather-j-root")
        until("a new root runs", lambda: (pod := self.client.ask("get", "pod", "gather-j-root")) and pod["metadata"]["uid"] != root
              and pod["status"]["phase"] == "Running")


@pytest.fixture
def cluster(new_cluster):
    with new_cluster(3, "--sandbox=none", "--cores=1") as running:
        yield running


def numbers(shards):
    return "".join(f"{shard}\n" for shard in shards)


@pytest.mark.parametrize("flags", [(), ("--parallel=3",)], ids=["shared", "fixed"])
def test_a_hold_frees_the_cores_and_a_cap_holds(cluster, flags):
    job = Sweep(cluster, 8, *flags)
    job.await_starts(3)
    job.update("--parallel=0")
    assert job.status["held"] is True
    for words in [("gather", "list"), ("gather", "show", "j"), ("describe", "gather", "j")]:
        assert "held" in job.client.run(*words)
    job.release(*job.starts)
    until("the running shards end", lambda: job.status["shards"]["successful"] == 3)
    assert job.client.run("scatter", "--index=3", "--parallel=3", "--leaf=echo urgent") == "urgent\n" * 3
    job.await_starts(3)
    job.update("--parallel=1", starts=4)
    for count in (4, 5):
        job.await_starts(count)
        until("the root reports one shard", lambda: job.status["shards"]["running"] == 1)
        job.await_starts(count)
        job.release(job.starts[-1])
    job.update("--parallel=all", starts=8)
    job.await_starts(8)
    job.release()
    assert job.client.run("gather", "attach", "j") == numbers(range(8)) and len(job.starts) == 8


@pytest.mark.parametrize(("before", "after"), [("6s", "1h"), ("1h", "1s")])
def test_the_time_limit_of_a_running_attempt_only_rises(cluster, before, after):
    job = Sweep(cluster, 1, f"--shard-timeout={before}", "--retries=0", "--parallel=1")
    job.await_starts(1)
    limit = time.monotonic() + 8
    job.update(f"--shard-timeout={after}")
    time.sleep(max(0, limit - time.monotonic()))
    job.release()
    assert job.client.run("gather", "attach", "j") == "0\n" and job.starts == [0]


def test_retries_and_the_share_of_successes(cluster):
    job = Sweep(cluster, 3, "--retries=0", then="[ $COTERIE_SHARD != 2 ] && [ $COTERIE_ATTEMPT -gt $COTERIE_SHARD ] && echo $COTERIE_SHARD")
    job.await_starts(3)
    job.update("--retries=1", "--min-success=0.6")
    job.release()
    assert job.client.run("gather", "attach", "j") == "0\n1\n"
    assert sorted(job.starts) == [0, 1, 1, 2, 2]


def test_later_attempts_get_the_new_memory(new_cluster):
    with new_cluster(3, "--sandbox=none", "--cores=1") as cluster:
        job = Sweep(cluster, 6, "--memory=64MiB", "--retries=0", then="python3 -c \"print(len(b'x' * ($COTERIE_SHARD // 3 * 200 << 20)) >> 20)\"")
        job.await_starts(3)
        job.update("--memory=512MiB")
        job.release()
        assert job.client.run("gather", "attach", "j") == numbers([0, 0, 0, 200, 200, 200]) and len(job.starts) == 6


def test_an_ended_job_is_refused(cluster):
    client = cluster.client()
    client.run("scatter", "--name=j", "--index=1", "--leaf=true")
    refused = client.attempt("gather", "update", "j", "--retries=5")
    assert refused.returncode == 1 and "gather retry j" in refused.stderr


@pytest.mark.parametrize("when", ["running", "ended"])
def test_the_advice_after_a_cancelled_shard_gives_the_later_stages(cluster, when):
    job = Sweep(cluster, 3, then='echo $COTERIE_SHARD >"$COTERIE_OUT/n"')
    job.client.run("scatter", "--detach", "--name=sum", "--each=j", "--leaf=cat n", "--merge=paste -sd+")
    job.await_starts(3)
    advice = job.client.attempt("gather", "cancel", "j", "--shard=1").stderr
    if when == "ended":
        job.release()
        advice = job.client.attempt("gather", "wait", "sum").stderr
    shell(job.client, re.search(r"without the cancelled or failed shards: (.*)", advice)[1])
    job.release()
    assert job.client.run("gather", "result", "sum") == "0+2\n" and len(job.starts) == 3


@pytest.mark.parametrize("when", ["running", "ended"])
def test_the_advice_counts_the_shards_that_both_branches_of_a_join_lack(new_cluster, when):
    with new_cluster(1, "--sandbox=none", "--cores=8") as cluster:
        client = cluster.client()
        client.run("scatter", "--name=start", "--grid=x=1..4", "--leaf=true")
        for name, stuck in [("left", 1), ("right", 2)]:
            client.run("scatter", "--detach", f"--name={name}", "--each=start", "--parallel=4", "--leaf",
                       f"until [ $x != {stuck} -a -e {client.directory}/go ]; do sleep 0.05; done")
        client.run("scatter", "--detach", "--name=join", "--each=left", "--each=right", "--leaf=echo $x")
        client.directory.chmod(0o777)
        for shard, name in enumerate(["left", "right"]):
            until("its shards run", lambda name=name: client.json("gather", "show", name)["shards"]["running"] == 4)
            advice = client.attempt("gather", "cancel", name, f"--shard={shard}").stderr
        if when == "ended":
            (client.directory / "go").touch()
            advice = [client.attempt("gather", "wait", name).stderr for name in ("left", "right", "join")][-1]
        shell(client, re.search(r"without the cancelled or failed shards: (.*)", advice)[1])
        (client.directory / "go").touch()
        assert client.run("gather", "result", "join") == "3\n4\n"


def test_a_hold_remembers_the_cap_and_shows_in_later_stages(cluster):
    job = Sweep(cluster, 8)
    job.client.run("scatter", "--detach", "--name=later", "--from=j", "--leaf=cat")
    job.client.run("gather", "update", "j", "--parallel=2")
    assert "coterie gather update j --parallel 2" in job.client.run("gather", "update", "j", "--parallel=0")
    assert "gather j, is held" in job.client.run("gather", "show", "later")
    job.client.run("gather", "cancel", "j")
    job.client.run("gather", "retry", "j", "--detach")
    assert job.status["cap"] == 2


def test_cancelling_an_ended_job_says_how_it_had_ended(cluster):
    client = cluster.client()
    client.run("scatter", "--name=done", "--keep=1h", "--index=1", "--leaf=echo x")
    assert client.run("gather", "cancel", "done") == "done had already ended: succeeded\n"
    client.run("scatter", "--name=runs", "--detach", "--index=1", "--leaf=sleep 600")
    assert client.json("gather", "cancel", "runs") == {"id": "runs", "state": "cancelled"}
