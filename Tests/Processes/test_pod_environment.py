"""What the programs in a pod find: their streams, descriptors, umask, PATH and their owner's files."""

import json
import os
import pwd
import signal
import sys
from pathlib import Path

import hosts
import pytest
import stand_ins
from cluster import Client, isolate_mounts, until

ACCOUNTS = {"alice": 52001}
CLOSE_RANGE = 436
#: Runs a program for which the system calls from argv[1] to argv[2] do not exist, and which has inherited descriptor 50.
OLD_KERNEL = """
import ctypes, os, struct, sys
LOAD, ABOVE, AT_LEAST, RETURN, ENOSYS, ALLOW = 0x20, 0x25, 0x35, 6, 0x50026, 0x7FFF0000
steps = [(LOAD, 0, 0, 0), (AT_LEAST, 0, 2, int(sys.argv[1])), (ABOVE, 1, 0, int(sys.argv[2])), (RETURN, 0, 0, ENOSYS), (RETURN, 0, 0, ALLOW)]
code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in steps))
assert ctypes.CDLL(None).prctl(22, 2, ctypes.create_string_buffer(struct.pack("HL", len(steps), ctypes.addressof(code))), 0, 0) == 0
os.dup2(0, 50)
os.execvp(sys.argv[3], sys.argv[3:])
"""


def start_pod(client, script):
    spec = {"terminationGracePeriodSeconds": 0, "containers": [{"name": "main", "image": "localhost/host", "command": ["sh", "-c", script]}]}
    client.run("apply", "--wait", "-f", "-", stdin=json.dumps({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p"}, "spec": spec}))


def alices_cluster(new_cluster, *flags):
    """One node that runs as alice, and is not started yet."""
    spare = new_cluster(1)
    isolate_mounts()
    stand_ins.add_accounts(spare.directory, ACCOUNTS)
    programs = stand_ins.copy_programs(spare.programs, spare.directory)
    return new_cluster(1, *flags, programs=programs, user=pwd.getpwnam("alice"), directory=spare.directory)


@pytest.mark.parametrize("sandbox", ["namespaces", "none"])
def test_standard_streams_can_be_opened_by_name(new_cluster, sandbox):
    with new_cluster(1, "--sandbox", sandbox) as cluster:
        client = cluster.client()
        start_pod(client, "echo out >/dev/stdout; echo err >/dev/stderr; echo end; exec sleep 600")
        until("the pod has written", lambda: "end" in client.run("logs", "p") and len(client.run("logs", "p").splitlines()) == 3)
        assert sorted(client.run("logs", "p").splitlines()) == ["end", "err", "out"]
        done = client.attempt("exec", "p", "--", "sh", "-c", "echo out >/dev/stdout; echo err >/dev/stderr")
        assert (done.returncode, done.stdout, done.stderr) == (0, "out\n", "err\n")


@pytest.mark.parametrize(("sandbox", "last_missing"), [("namespaces", CLOSE_RANGE), ("none", 999)])
def test_pods_work_without_close_range_and_inherit_no_descriptor(new_cluster, sandbox, last_missing):
    """Without any system call from `close_range` on, the kernel looks like Linux 5.3."""
    cluster = new_cluster(1, "--sandbox", sandbox)
    cluster.nodes[0].inside = lambda *words: [sys.executable, "-c", OLD_KERNEL, str(CLOSE_RANGE), str(last_missing), *words]
    with cluster:
        client = cluster.client()
        listing = "ls /proc/self/fd"
        start_pod(client, f"{listing}; exec sleep 600")
        # Descriptor 3 is the directory that ls reads.
        expected = ["0", "1", "2", "3"]
        assert until("the pod has written", lambda: client.run("logs", "p").split()) == expected
        assert client.run("exec", "p", "--", "sh", "-c", listing).split() == expected
        assert client.run("scatter", "--index", "1", "--leaf", listing).split() == expected
        agent = cluster.nodes[0].process.pid
        helpers = [child for task in Path(f"/proc/{agent}/task").glob("*/children") for child in task.read_text().split()]
        assert os.path.lexists(f"/proc/{agent}/fd/50") and helpers
        assert [child for child in helpers if os.path.lexists(f"/proc/{child}/fd/50")] == []


def test_a_job_here_has_the_submitters_umask(new_cluster):
    with alices_cluster(new_cluster, "--shared-dir", "/") as cluster:
        client = cluster.client()
        for mask, modes in ((0o077, "600 700"), (0o007, "660 770"), (0o022, "644 755")):
            os.umask(mask)
            leaf = f"touch f{mask}; mkdir d{mask}; stat -c %a f{mask} d{mask}; env | grep UMASK; true"
            assert client.run("scatter", "--here", "--index", "1", "--leaf", leaf, "--merge", "cat; umask").split() == [*modes.split(), f"{mask:04o}"]
        os.umask(0o077)
        assert client.run("scatter", "--index", "1", "--leaf", "umask") == "0022\n"


def test_only_the_owners_jobs_get_the_owners_programs_and_ssh_keys(new_cluster):
    cluster = alices_cluster(new_cluster)
    # Pods have a /var/tmp of their own, so the home must be elsewhere.
    (home := cluster.directory / "home").mkdir()
    (home / ".ssh").mkdir()
    (home / ".ssh/id").write_text("secret\n")
    (home / "bin").mkdir()
    for name in ("align", "true"):
        (home / "bin" / name).write_text("#!/bin/sh\necho own\n")
        (home / "bin" / name).chmod(0o755)
    hosts.run(["mount", "--bind", str(home), "/home"])
    cluster.nodes[0].environment["HOME"] = "/home"
    (cluster.directory / "session-path").write_text("/home/bin:.:/usr/bin")
    look = ["scatter", "--index", "1", "--leaf", "align || true; env true; cat /home/.ssh/id || true"]
    with cluster:
        owner = cluster.client()

        def login(role):
            owner.run("credential", "create", "--role", role, "--file", key := str(cluster.directory / f"{role}.key"))
            client = Client(cluster.programs, cluster.directory, cluster.nodes[0].address)
            client.environment["COTERIE_KEY_FILE"] = key
            return client

        runner, admin = login("runner"), login("admin")
        assert (runner.run(*look), owner.run(*look)) == ("", "secret\n"), "a node that `up --hosts` has not made"
        # `up --hosts` marks the directory before the node starts. A running node would tell the cluster of the mark only at its next tick.
        cluster.kill(cluster.names, signal.SIGTERM)
        (cluster.directory / "made-by-up").touch()
        cluster.start(cluster.names)
        cluster.await_agreement()
        assert admin.run(*look) == owner.run(*look) == "own\nsecret\n"
        assert runner.run(*look, "--merge", "cat; ! ls -A /home/.ssh") == ""
        said = {role: owner.attempt("token", "login", "--role", role).stderr for role in ("reader", "runner", "operator")}
        assert "as the user alice" in said["runner"] and "only the system's folders" in said["runner"]
        assert "only the system's folders" in said["operator"] and "alice" not in said["reader"]


def test_a_leaf_starts_from_the_static_program_and_waiting_shards_get_leaves(new_cluster):
    with new_cluster(1, "--cores", "4") as cluster:
        client = cluster.client()
        libraries = "grep -c libc.so /proc/$PPID/maps; cat /proc/$PPID/comm; command -v coterie"
        assert client.run("scatter", "--index", "1", "--leaf", libraries).split() == ["0", "coterie", "/run/coterie/bin/coterie"]
        client.run("scatter", "--detach", "--name", "j", "--index", "4", "--leaf", "sleep 600")
        until("all shards run", lambda: client.json("gather", "show", "j")["shards"]["running"] == 4)
