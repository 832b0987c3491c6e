"""How shards are stopped: each kind of stop gives a program below a shell the time to save its work."""

import contextlib
import pwd
import re
import signal

import pytest
import stand_ins
from cluster import TIMEOUT, Client, until, workspace

#: Notes its progress in the file `notes`. After SIGTERM it saves for $SAVE seconds, prints a result, and exits 0.
SAVER = """
import os, signal, time
def note(text):
    with open(os.environ["NOTES"], "a") as file:
        print(text, file=file)
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
note("runs")
signal.sigwait([signal.SIGTERM])
note("saves")
time.sleep(float(os.environ["SAVE"]))
note("saved")
print("half a result", flush=True)
"""
#: The shell stays the program's parent, and dies of the signal. Later attempts end at once.
LEAF = 'if [ -s $NOTES ]; then echo again >>$NOTES; echo whole; else python3 -c "$SAVER"; fi; true'
#: How long the program saves, and the grace period of the template. 30 is also the default of all pods.
SAVES = [(1, None), (3, 30), pytest.param(20, 25, marks=pytest.mark.long)]


class Job:
    """A job of one shard, whose program has started."""

    def __init__(self, client, save, period, *flags, leaf=LEAF):
        self.client, self.path = client, client.directory / "notes"
        client.directory.chmod(0o777)
        if period is not None:
            template = f"spec: {{terminationGracePeriodSeconds: {period}, containers: [{{name: leaf, image: localhost/host}}]}}"
            (client.directory / "leaf.yaml").write_text(template)
            flags += ("--template", "leaf.yaml")
        client.run("scatter", "--detach", "--name=j", "--index=1", "--retries=0", f"--env=SAVER={SAVER}", f"--env=SAVE={save}",
                   f"--env=NOTES={self.path}", "--leaf", leaf, *flags)
        self.await_note("runs")

    @property
    def notes(self):
        return self.path.read_text().split() if self.path.exists() else []

    def await_note(self, text):
        until(f"the program notes {text!r}", lambda: text in self.notes)

    def await_report(self):
        """Waits until the root has told the cluster where the shard runs. Returns that node."""
        row = until("the root reports the shard", lambda: re.search(r"^(gather-j-leaf-\d+) .* 0$", self.client.run("describe", "gather", "j"), re.M))
        return self.client.json("gather", "show", "j")["podNodes"][row[1]]

    def has_no_result(self):
        done = self.client.attempt("gather", "attach", "j")
        return (done.returncode, done.stdout) == (1, "")


def plain(new_cluster, count=1):
    return new_cluster(count, "--sandbox=none", "--cores=1")


@contextlib.contextmanager
def sharing(new_cluster, programs, *flags):
    """Two nodes of an ordinary user, whose jobs may use --here."""
    with workspace() as directory, new_cluster(2, "--shared-dir=/", *flags, user=pwd.getpwnam("nobody"),
                                               programs=stand_ins.copy_programs(programs, directory)) as cluster:
        yield cluster


@pytest.mark.parametrize(("save", "period"), [*SAVES, (6, 8)])
def test_a_time_limit(new_cluster, save, period):
    with plain(new_cluster) as cluster:
        # With --parallel the root watches the limit too, and must not give up on the leaf.
        job = Job(cluster.client(), save, period, "--shard-timeout=4s", "--parallel=1")
        assert job.has_no_result() and job.notes == ["runs", "saves", "saved"]
        assert job.client.json("gather", "show", "j")["shards"]["timedOut"] == 1


@pytest.mark.parametrize("which", [(), ("--shard", "0")], ids=["job", "shard"])
@pytest.mark.parametrize(("save", "period"), SAVES)
def test_a_cancellation_keeps_the_slot_taken(new_cluster, save, period, which):
    with plain(new_cluster) as cluster:
        job = Job(cluster.client(), save, period)
        job.client.run("gather", "cancel", "j", *which)
        assert job.client.run("scatter", "--index=1", "--leaf", f"tail -1 {job.path}") == "saved\n"
        assert job.has_no_result()


@pytest.mark.parametrize(("save", "period"), SAVES)
def test_a_drain(new_cluster, programs, save, period):
    with sharing(new_cluster, programs) as cluster:
        job = Job(cluster.client(), save, period, "--here")
        drained = job.client.attempt("drain", job.await_report())
        assert "stopping 1 running shard" in drained.stderr
        assert job.client.run("gather", "attach", "j") == "whole\n"
        assert job.notes == ["runs", "saves", "saved", "again"]


@pytest.mark.parametrize(("save", "period"), [*SAVES, pytest.param(45, 50, marks=pytest.mark.long)])
def test_down(programs, save, period):
    with workspace() as directory:
        client = Client(programs, directory)
        up = ("up", "--detach", "--nodes=1", "--sandbox=none", "--data=cluster")
        client.run(*up)
        try:
            job = Job(client, save, period)
            job.await_report()
            down = client.attempt("down", seconds=TIMEOUT + save)
            assert f"stopping 1 running shard, which has up to {period or 2}s" in down.stderr
            assert job.notes == ["runs", "saves", "saved"]
            client.run(*up)
            assert client.run("gather", "attach", "j") == "whole\n"
        finally:
            client.attempt("down", "--all")


@pytest.mark.parametrize("stop", ["limit", "shutdown"])
def test_a_stream_leaf(new_cluster, stop):
    with plain(new_cluster) as cluster:
        job = Job(cluster.client(), 1, None, "--stream-leaf", *(["--shard-timeout=4s"] if stop == "limit" else []))
        if stop == "limit":
            assert job.has_no_result()
        else:
            cluster.kill(["n0"], signal.SIGTERM)
        assert job.notes == ["runs", "saves", "saved"]


def test_a_program_that_takes_too_long_is_killed(new_cluster):
    with plain(new_cluster) as cluster:
        job = Job(cluster.client(), 600, None, leaf=f"exec 9>$NOTES.lock; flock 9; {LEAF}")
        job.client.run("gather", "cancel", "j")
        assert job.client.run("scatter", "--index=1", "--leaf", f"flock -n {job.path}.lock tail -1 {job.path}") == "saves\n"


@pytest.mark.long
def test_the_end_of_a_lease_does_not_wait(new_cluster, programs):
    with sharing(new_cluster, programs, "--silent-node-grace=3s") as cluster:
        job = Job(cluster.client(), 600, 600, "--here")
        job.client.run("drain", job.await_report())
        assert job.client.run("gather", "attach", "j") == "whole\n"
        assert job.notes == ["runs", "saves", "again"]
