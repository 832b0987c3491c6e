"""A process that writes to a frozen file system outlasts SIGKILL. It must hold up nothing but a second writer of `--here`."""

import json
import pwd

import host_faults
import pytest
import stand_ins
from cluster import Client, until, workspace

#: Only the first attempt touches the frozen file system.
HANGS = "[ $COTERIE_ATTEMPT -gt 1 ] || echo x >$DISK/x; echo whole"


@pytest.fixture
def disk():
    with workspace() as directory, host_faults.loop_disk(directory):
        directory.chmod(0o777)
        yield directory


def submit(client, disk, *words):
    client.run("scatter", "--detach", "--name=j", f"--env=DISK={disk}", *words)


def stuck_pods(client):
    return [item for item in client.ask("status")["problems"]["items"] if item["kind"] == "unkillable"]


def one_core(new_cluster):
    return new_cluster(1, "--sandbox=none", "--cores=1")


def test_a_time_limit_retires_the_leaf_and_the_pod_holds_up_nothing(programs, disk):
    container = {"name": "leaf", "image": "localhost/host", "volumeMounts": [{"name": "d", "mountPath": "/data"}]}
    template = {"spec": {"containers": [container], "volumes": [{"name": "d", "hostPath": {"path": str(disk)}}]}}
    with workspace() as directory, host_faults.hung_disk(disk):
        client = Client(programs, directory)
        (directory / "leaf.json").write_text(json.dumps(template))
        client.run("up", "--detach", "--nodes=1", "--data=cluster")
        try:
            submit(client, "/data", "--index=1", "--parallel=1", "--template=leaf.json", "--shard-timeout=1s", "--leaf", HANGS)
            assert client.run("gather", "attach", "j") == "whole\n"
            client.run("gather", "delete", "j")
            [problem] = until("status lists the pod", lambda: stuck_pods(client))
            assert problem["message"].startswith("the pod gather-j-leaf-0 cannot end on node ")
            assert client.run("scatter", "--name=j", "--index=1", "--leaf", "echo again") == "again\n"
        finally:
            down = client.attempt("down")
        assert down.returncode == 0 and "killed" not in down.stderr


@pytest.mark.parametrize("flags", [pytest.param((), id="plain"), pytest.param(("--checkpoint=state",), id="checkpoint", marks=pytest.mark.long)])
def test_a_shard_runs_again_on_the_same_core(new_cluster, disk, flags):
    with one_core(new_cluster) as cluster:
        client = cluster.client()
        with host_faults.hung_disk(disk):
            saves = "[ -e state ] && cat state || { echo saved >new; mv new state; }; " if flags else ""
            submit(client, disk, "--index=1", "--shard-timeout=1s", *flags, "--leaf", saves + HANGS)
            assert client.run("gather", "attach", "j", seconds=120) == "saved\n" * len(flags) + "whole\n"
            until("status lists the pod", lambda: stuck_pods(client))
        until("the pod ends with its process", lambda: not stuck_pods(client) and "gather-j" not in client.run("get", "pods"))


@pytest.mark.long
def test_the_leaf_does_not_clean_a_frozen_workspace(new_cluster, disk):
    container = {"name": "leaf", "image": "localhost/host", "volumeMounts": [{"name": "d", "mountPath": "/tmp"}]}
    template = {"spec": {"containers": [container], "volumes": [{"name": "d", "hostPath": {"path": str(disk)}}]}}
    with new_cluster(1) as cluster:
        client = cluster.client()
        (client.directory / "leaf.json").write_text(json.dumps(template))
        leaf = "touch left $COTERIE_OUT/file /tmp/runs; while :; do echo x >left; sleep 0.1; done"
        submit(client, disk, "--index=1", "--retries=0", "--template=leaf.json", "--shard-timeout=5s", "--leaf", leaf)
        until("the command runs", (disk / "runs").exists)
        with host_faults.hung_disk(disk):
            failed = client.attempt("gather", "attach", "j")
            assert failed.returncode == 1 and "timed out" in failed.stderr and "hangs in the kernel" in failed.stderr


@pytest.mark.long
def test_a_stream_leaf_gives_its_other_shards_back(new_cluster, disk):
    leaf = "while read n; do [ $n != 30 ] || ! mkdir $ONCE 2>/dev/null || echo x >$DISK/x; echo $n; done"
    with one_core(new_cluster) as cluster, host_faults.hung_disk(disk):
        client = cluster.client()
        client.directory.chmod(0o777)
        submit(client, disk, f"--env=ONCE={client.directory}/once", "--index=60", "--retries=1", "--stream-leaf", "--shard-timeout=2s", "--leaf", leaf)
        assert client.run("gather", "attach", "j").split() == [str(n) for n in range(60)]


@pytest.mark.long
@pytest.mark.parametrize(("flags", "cancels"), [
    pytest.param(("--leaf", "HANG"), True, id="cancellation"),
    pytest.param(("--setup", "HANG", "--leaf", "true"), True, id="setup"),
    pytest.param(("--merge", "HANG", "--deadline=3s", "--leaf", "echo"), False, id="merge"),
    pytest.param(("--hedge=1s", "--parallel=2", "--leaf", "[ $COTERIE_ATTEMPT -gt 1 ] || { HANG; }"), False, id="hedge"),
])
def test_other_stops_end_the_job_and_free_the_core(new_cluster, disk, flags, cancels):
    with one_core(new_cluster) as cluster, host_faults.hung_disk(disk):
        client = cluster.client()
        client.directory.chmod(0o777)
        runs = client.directory / "runs"
        submit(client, disk, "--index=1", *(word.replace("HANG", f"touch {runs}; echo x >$DISK/x") for word in flags))
        until("the command runs", runs.exists)
        if cancels:
            client.run("gather", "cancel", "j")
        until("the job ends", lambda: client.json("gather", "show", "j")["state"] != "running", 120)
        assert client.run("scatter", "--index=1", "--leaf", "echo next") == "next\n"
        until("status lists the pod", lambda: stuck_pods(client), 120)


@pytest.mark.parametrize("leaf_dies", [False, pytest.param(True, marks=pytest.mark.long)])
def test_here_waits_for_the_stuck_writer_and_says_so(new_cluster, programs, leaf_dies):
    with workspace() as directory, new_cluster(2, "--shared-dir=/", "--cores=1", "--silent-node-grace=10s", user=pwd.getpwnam("nobody"),
                                               programs=stand_ins.copy_programs(programs, directory)) as cluster:
        client = cluster.client()
        client.directory.chmod(0o777)
        # The sandbox can write only below the job's directory.
        notes, disk = client.directory / "notes", client.directory / "disk"
        disk.mkdir()
        cluster.cleanup.enter_context(host_faults.loop_disk(disk))
        disk.chmod(0o777)
        kills = "(sleep 1; kill -9 $PPID) & " if leaf_dies else ""
        leaf = f"echo $COTERIE_ATTEMPT >>notes; [ $COTERIE_ATTEMPT -gt 1 ] || {{ {kills}echo x >$DISK/x; sleep 600; }}; echo whole"
        with host_faults.hung_disk(disk):
            submit(client, disk, "--index=1", "--here", "--shard-timeout=2s", "--leaf", leaf)
            until("the job says why it waits", lambda: "may still write" in " ".join(client.json("gather", "show", "j").get("waiting", [])), 120)
            assert stuck_pods(client)
            assert client.run("scatter", "--index=2", "--leaf", "sleep 15" if leaf_dies else "true") == ""
            assert notes.read_text() == "1\n"
        assert client.run("gather", "attach", "j") == "whole\n"
        assert notes.read_text() == "1\n2\n"


@pytest.mark.long
@pytest.mark.parametrize("stream", [False, True])
def test_a_worker_gives_up_a_job_at_its_time_limit(new_cluster, disk, stream):
    line = f"! mkdir once 2>/dev/null || echo x >{disk}/x; echo $word >>done"
    command = ("--stream=lines", "--", f"while read word; do {line}; echo ok; done") if stream else ("--", f"word=$(cat); {line}")
    with one_core(new_cluster) as cluster, host_faults.hung_disk(disk):
        client = cluster.client()
        done = client.directory / "done"
        client.run("queue", "put", "t", stdin="job")
        with client.running("worker", "worker", "--tube=t", "--time-limit=1s", f"--workdir={client.directory}", *command):
            assert until("the second attempt ends", lambda: done.exists() and done.read_text()) == "job\n"
        assert "hangs in the kernel" in (client.directory / "worker.log").read_text()
