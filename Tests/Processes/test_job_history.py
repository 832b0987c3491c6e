"""Jobs over months: selecting and deleting them, and keeping their owners."""

import json
import shutil
import signal
import subprocess

import image_archive
import pytest
from bench.growth import call, colleague
from cluster import REPOSITORY, Client, Failure, stop, until
from test_chains import ran

CACHED = ["scatter", "--cache", "--grid", "day=1,2", "--leaf", "echo $day"]
#: Stands in for kubectl: it forwards the port to the node, and runs commands with the node's socket.
KUBECTL = """#!/bin/sh
case "$*" in
*port-forward*) exec socat TCP-LISTEN:7630,bind=127.0.0.76,fork,reuseaddr TCP:{address} ;;
*" exec "*) while [ "$1" != -- ]; do shift; done; shift; COTERIE_ADDRESS={socket} exec "$@" ;;
esac
"""


def test_filters_select_jobs_and_delete_only_what_was_asked_for(new_cluster):
    with new_cluster(1, http=True) as cluster:
        owner, other = cluster.client(), colleague(cluster)

        def submit(client, name, *flags, leaf="echo hi", code=0):
            client.run("scatter", "--name", name, "--index", "1", "--parallel", "1", "--retries", "0", "--leaf", leaf, *flags, code=code)

        def listed(*flags):
            return [job["id"] for job in owner.json("gather", "list", *flags)["gathers"]]

        submit(owner, "running", "--detach", leaf="sleep 600")
        submit(other, "theirs")
        submit(owner, "read")
        submit(owner, "kept", "--keep", "7d")
        submit(owner, "failed", leaf="false", code=1)
        submit(owner, "unread", "--detach")
        owner.run("gather", "wait", "unread")
        assert listed("--limit", "2") == ["running", "failed", "unread"]
        assert listed("--state", "failed", "--state", "running") == ["running", "failed"]
        assert listed("--older-than", "1h") == []
        answer = call(cluster, "?state=succeeded&limit=1")
        assert answer["total"] == 4 and [job["id"] for job in answer["gathers"]] == ["unread"]
        assert [call(cluster, query)["total"] for query in ("?state=failed&state=running", "?older-than=1h")] == [2, 0]
        with pytest.raises(Failure, match="no job has the state"):
            call(cluster, "?state=done")

        for wrong in [], ["--unread"], ["--state", ""], ["--state", "running"], ["read", "--state", "failed"]:
            owner.run("gather", "delete", *wrong, code=2)
        for flags, deleted in ([], ["read", "failed"]), (["--kept"], ["kept"]), (["--unread", "--kept"], ["unread"]):
            assert owner.json("gather", "delete", "--older-than", "0s", *flags)["deleted"] == deleted
        assert listed() == ["running", "theirs"]
        assert other.json("gather", "delete", "--state", "succeeded")["deleted"] == ["theirs"]


def test_a_filter_spares_results_that_their_owner_has_not_read_in_full(new_cluster):
    with new_cluster(1) as cluster:
        owner, other = cluster.client(), colleague(cluster)

        def pipe(name, reader):
            command = ["bash", "-o", "pipefail", "-c", f"coterie gather result {name} | {reader}"]
            return subprocess.run(command, env=other.environment, capture_output=True, text=True, timeout=60, check=True).stdout

        for name in "inspected", "peeked", "counted", "reread":
            other.run("scatter", "--detach", "--name", name, "--index", "1", "--leaf", "seq 10000")
        for name in "inspected", "reread":
            owner.run("gather", "result", name)
        other.run("gather", "result", "reread")
        owner.run("gather", "result", "reread")
        assert pipe("peeked", "(read line; sleep 1; echo $line)") == "1\n"
        assert pipe("counted", "wc -l") == "10000\n"
        answer = other.json("gather", "delete", "--older-than", "0s")
        assert (answer["deleted"], answer["spared"]) == (["counted", "reread"], ["inspected", "peeked"])
        assert other.json("gather", "show", "inspected")["collected"], "its room can still be reclaimed"


def test_a_list_larger_than_a_frame_is_complete(new_cluster):
    with new_cluster(1, http=True) as cluster:
        client, names = cluster.client(), [f"long{number}" for number in range(300)]
        client.run("cordon", "n0")
        for name in names:
            call(cluster, "", {"name": name, "leaf": "true #" + "x" * 60_000, "index": 1})
            call(cluster, f"/{name}/cancel", {})
        for answer in client.json("gather", "list"), call(cluster, ""):
            assert list(answer) == ["gathers"] and [job["id"] for job in answer["gathers"]] == names
        answer = client.json("gather", "list", "--limit", "290")
        assert answer["total"] == 300 and [job["id"] for job in answer["gathers"]] == names[10:]
        assert "larger than 16 MiB" in client.attempt("get", "gathers", "--watch").stderr
        assert cluster.nodes[0].is_running


def test_connect_renews_an_expired_login_and_never_a_revoked_one(new_cluster):
    with new_cluster(1) as cluster:
        owner, node = cluster.client(), cluster.nodes[0]
        (home := cluster.directory / "laptop").mkdir()
        (home / "kubectl").write_text(KUBECTL.format(address=node.address, socket=node.socket))
        (home / "kubectl").chmod(0o755)
        laptop = Client(cluster.programs, home)
        laptop.environment["PATH"] = f"{home}:{laptop.environment['PATH']}"
        laptop.run("login", "--name", "coterie-jobs", "-", stdin=owner.json("token", "login", "--role", "admin")["token"])
        [key] = home.rglob("coterie-jobs.key")
        key.unlink()
        short = owner.json("credential", "create", "--role", "runner", "--expires", "1s", "--file", str(key))
        until("the login has expired", lambda: "credential renew" in laptop.attempt("members").stderr)
        connect = subprocess.Popen([REPOSITORY / "cluster-configs/kubernetes-jobs/connect"], env=laptop.environment)
        try:
            until("the login works again", lambda: laptop.ask("members"))
            laptop.run(*CACHED, "--name", "renewed")
            assert laptop.json("gather", "show", "renewed")["owner"] == f"credential {short['id']}"
            laptop.run("credential", "renew", short["id"], code=5)
            owner.run("credential", "revoke", short["id"])
            owner.run("credential", "renew", short["id"], code=4)
            until("there is a new login", lambda: laptop.ask("members"))
            laptop.run(*CACHED, "--name", "new")
            assert ran(laptop, "new") == 2
        finally:
            stop(connect, signal.SIGTERM)


@pytest.mark.long
def test_the_runs_of_a_cron_job_share_their_cache(new_cluster):
    container = {"name": "submit", "image": "localhost/host", "command": ["coterie", *CACHED]}
    pod = {"metadata": {"annotations": {"coterie.internal/allow": "jobs"}}, "spec": {"restartPolicy": "Never", "containers": [container]}}
    with new_cluster(1) as cluster:
        client = cluster.client()
        client.run("apply", "-f", "-", stdin=json.dumps({"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": "nightly"},
                                                         "spec": {"schedule": "* * * * *", "jobTemplate": {"spec": {"template": pod}}}}))
        later = until("a second run", lambda: [job for job in client.json("gather", "list")["gathers"] if job["state"] == "succeeded"][1:], 200)
        assert (later[0]["reused"], later[0]["owner"]) == (2, "CronJob nightly")


def test_jobs_with_an_image_and_a_host_path_take_one_user_for_each_owner(new_cluster):
    with new_cluster(1) as cluster:
        owner, other = cluster.client(), colleague(cluster, "--allow", "pods")
        image_archive.write(str(cluster.directory / "tool.tar"), "localhost/tool:1", [(shutil.which("busybox"), "bin/sh", 0o755)], {})
        owner.run("image", "import", "tool.tar")
        (folder := cluster.directory / "files").mkdir()
        folder.chmod(0o1777)

        def run(client, leaf, *, is_read_only=False):
            mount = {"name": "files", "mountPath": "/files", "readOnly": is_read_only}
            (cluster.directory / "leaf.json").write_text(json.dumps({"spec": {
                "containers": [{"name": "leaf", "image": "localhost/tool:1", "volumeMounts": [mount]}],
                "volumes": [{"name": "files", "hostPath": {"path": str(folder)}}]}}))
            client.run("scatter", "--template", "leaf.json", "--index", "3", "--parallel", "3", "--leaf", leaf)

        run(owner, "[ -d /files ]", is_read_only=True)
        assert not (cluster.nodes[0].data / "pod-numbers").exists()
        for client, name in (owner, "own-first"), (owner, "own-second"), (other, "theirs"):
            run(client, f"echo > /files/{name}$COTERIE_SHARD")
        own, theirs = ({file.stat().st_uid for file in folder.glob(pattern)} for pattern in ("own*", "theirs*"))
        assert len(own) == len(theirs) == 1 and own != theirs
