"""`down` and Ctrl-C keep a local cluster that holds work, and `--delete-data` deletes only what `up` has made."""

import contextlib
import fcntl
import json
import os
import pwd
import re
import shlex
import signal
import tempfile
from pathlib import Path

import pytest
import stand_ins
from cluster import TIMEOUT, Client, until, workspace

UP = ("up", "--detach", "--nodes=1", "--sandbox=none")
CLAIM = """{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: disk},
           spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}"""


@contextlib.contextmanager
def user(programs, home=""):
    with workspace() as directory:
        (directory / home).mkdir(exist_ok=True)
        client = Client(programs, directory / home)
        try:
            yield client
        finally:
            client.attempt("down", "--all")
            for kept in client.json("clusters").get("kept", []):
                client.attempt("down", "--delete-data", "--data", kept["data"])


@pytest.fixture
def client(programs):
    with user(programs) as client:
        yield client


def start(client, *words):
    return Path(json.loads(client.run(*(words or UP)).splitlines()[-1])["data"])


def printed(text, verb):
    return shlex.split(re.search(rf"{verb} it with: coterie (.*)", text)[1])


def down(client, *words):
    done = client.attempt("down", *words)
    assert done.returncode == 0, done.stderr
    return done.stderr


def kill(client, data):
    os.kill(int((data / "node0/lock").read_text()), signal.SIGKILL)
    until("the node has ended", lambda: client.json("clusters")["clusters"][0]["alive"] == 0)


def put_job(client):
    client.run("queue", "put", "mail", stdin="hello")
    return lambda: client.json("queue", "peek", "mail")["body"] == "hello"


def leave_result(client):
    client.run("scatter", "--detach", "--name=j", "--index=2", "--leaf", "echo $COTERIE_SHARD")
    until("the job has ended", lambda: client.json("gather", "show", "j")["state"] == "succeeded")
    return lambda: client.run("gather", "result", "j") == "0\n1\n"


def leave_checkpoint(client):
    (saved := client.directory / "saved").touch()
    saved.chmod(0o666)
    leaf = f"if [ -e state ]; then cat state; else echo step 7 >new; mv new state; echo >{saved}; sleep 600; fi"
    client.run("scatter", "--detach", "--name=j", "--index=1", "--checkpoint=state", "--leaf", leaf)
    until("the shard has saved", saved.read_text)
    return lambda: client.run("gather", "result", "j") == "step 7\n"


def leave_claim(client):
    client.run("apply", "-f", "-", stdin=CLAIM)
    return lambda: client.json("get", "pvc", "disk")["metadata"]["name"] == "disk"


@pytest.mark.parametrize("how", ["down", "ctrl-c"])
@pytest.mark.parametrize(("leave", "reason"), [
    (put_job, "1 queue job"), (leave_result, "1 unread result"), (leave_checkpoint, "1 checkpoint"), (leave_claim, "1 volume claim")])
def test_the_printed_command_gives_the_work_back(client, leave, reason, how):
    if how == "down":
        start(client, "up", "--detach", "--sandbox=none")
        is_whole = leave(client)
        said = down(client)
    else:
        with client.running("up", "up", "--sandbox=none") as process:
            until("the cluster is ready", lambda: '"cluster":"ready"' in (client.directory / "up.out").read_text())
            is_whole = leave(client)
        assert process.returncode == 0
        said = (client.directory / "up.log").read_text()
    assert reason in said
    data = start(client, *printed(said, "resume"))
    assert data.is_relative_to(client.directory / ".local/state/coterie")
    assert is_whole()
    # A result that has been read is no reason any more.
    assert ("is kept" in down(client)) == data.exists() == (leave in (put_job, leave_claim))


def test_plain_up_is_empty_beside_a_kept_cluster(client):
    first = start(client)
    put_job(client)
    said = down(client)
    second = start(client)
    assert client.attempt("queue", "peek", "mail").returncode == 4
    listed = client.json("clusters")
    assert [cluster["name"] for cluster in listed["clusters"]] == ["coterie"]
    assert [(kept["data"], kept["bytes"] > 0) for kept in listed["kept"]] == [(str(first), True)]
    assert re.search(rf"kept, [\d.]+[KM]i .*{first}", client.run("clusters"))
    assert client.run("scatter", "--index=1", "--leaf", "echo read") == "read\n"
    assert down(client) == "" and not second.exists()
    client.run("down", "--delete-data", code=3)
    assert "1 queue job" in down(client, "--data", str(first))
    client.run(*printed(said, "delete"))
    assert not first.exists() and client.json("clusters")["kept"] == []


def test_down_from_another_terminal(client):
    with client.running("up", "up", "--nodes=1", "--sandbox=none") as process:
        until("the cluster is ready", lambda: '"cluster":"ready"' in (client.directory / "up.out").read_text())
        assert down(client) == ""
        assert process.wait(TIMEOUT) == 0
    assert "kept" not in (client.directory / "up.log").read_text() and client.json("clusters")["kept"] == []


@pytest.mark.parametrize("following", [UP, ("down",)])
def test_a_crash_loses_nothing(client, following):
    data = start(client)
    is_whole = put_job(client)
    kill(client, data)
    client.run(*printed(client.attempt(*following).stderr, "resume"))
    assert is_whole()


@pytest.mark.parametrize("lost", ["node0/journal", "cluster.json"])
def test_what_cannot_be_read_is_kept(client, lost):
    data = start(client)
    kill(client, data)
    (data / lost).rename(client.directory / "lost")
    said = down(client)
    assert "may have jobs or results" in said
    # An agent on another host of a shared home shows only by its lock.
    with open(data / "node0/lock") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        assert "is in use" in client.attempt(*printed(said, "delete")).stderr and (data / "cluster.key").exists()
    client.run(*printed(said, "delete"))
    assert not data.exists()


def test_only_what_up_has_made_is_deleted(client):
    mine = client.directory / "mine"
    (mine / "node7").mkdir(parents=True)
    (mine / "node7/notes").write_text("mine")
    client.run("down", "--delete-data", "--data", "mine", code=1)
    assert (mine / "node7/notes").exists()
    (mine / "node7").rename(mine / "folder")
    client.run("keygen", "mine/cluster.key")
    start(client, *UP, "--data=mine")
    assert down(client) == "" and (mine / "node0").exists()
    assert "stays" in down(client, "--delete-data", "--data=mine")
    assert sorted(os.listdir(mine)) == ["cluster.key", "folder"]
    start(client, *UP, "--data=new")
    put_job(client)
    down(client, "--delete-data")
    assert not (client.directory / "new").exists()


def test_a_cluster_that_an_earlier_release_has_put_into_tmp(client):
    data = Path(tempfile.mkdtemp(prefix="coterie-0-", dir="/tmp"))
    start(client, *UP, "--data", str(data))
    description = json.loads((data / "cluster.json").read_text()) | {"temporary": True}
    description.pop("made", None)
    (data / "cluster.json").write_text(json.dumps(description))
    is_whole = put_job(client)
    said = down(client)
    assert "the system may clean" in said and [kept["data"] for kept in client.json("clusters")["kept"]] == [str(data)]
    client.run(*printed(said, "resume"))
    assert is_whole()
    client.run(*printed(said, "delete"))
    assert not data.exists()


def test_a_home_that_is_too_long_for_sockets(programs):
    with user(programs, "h" * 100) as client:
        data = start(client)
        put_job(client)
        down(client)
        assert [kept["data"] for kept in client.json("clusters")["kept"]] == [str(data)]


@pytest.mark.parametrize("is_root", [True, False])
def test_sandboxed_jobs_run_below_a_private_home(programs, is_root):
    account = pwd.getpwnam("root" if is_root else "nobody")
    with workspace() as directory:
        (home := directory / "home").mkdir(mode=0o700)
        os.chown(home, account.pw_uid, account.pw_gid)
        prefix = ["setpriv", f"--reuid={account.pw_uid}", f"--regid={account.pw_gid}", "--clear-groups"]
        client = Client(stand_ins.copy_programs(programs, directory), home, prefix=prefix)
        (home / "shipped").write_text("text\n")
        data = start(client, "up", "--detach", "--nodes=1", "--sandbox=namespaces")
        try:
            assert client.run("scatter", "--index=1", "--file=shipped", "--leaf", "cat shipped") == "text\n"
        finally:
            client.run("down")
        assert not data.exists()


def test_a_home_that_cannot_be_written(programs):
    with workspace() as directory:
        client = Client(stand_ins.copy_programs(programs, directory), directory, prefix=["setpriv", "--reuid=65534"])
        done = client.attempt(*UP)
        assert done.returncode != 0 and "set XDG_STATE_HOME" in done.stderr
