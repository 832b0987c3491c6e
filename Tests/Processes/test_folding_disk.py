"""Returned files on a disk that takes names for one if they differ in case or in their Unicode form."""

import contextlib
import os
import subprocess
import sys
from pathlib import Path

import pytest
from cluster import REPOSITORY, TIMEOUT, isolate_mounts, until

#: The files of two shards. Each holds its name.
SHARDS = ["Sox2 caf\u00e9 d/a gene k K", "SOX2 cafe\u0301 D/A D/b GENE/x"]
LEAF = 'cd $COTERIE_OUT; for name in $1; do mkdir -p $(dirname $name); printf %s $name >$name; done'
JOB = """
coterie.connect().submit(sys.argv[1], args=sys.argv[2:]).save_files("disk/out")
"""
CALLS = """
with coterie.Executor(1, out="disk/out") as pool:
    futures = [pool.submit(subprocess.call, ["sh", "-c", "COTERIE_OUT=.; " + sys.argv[1], "sh", names]) for names in sys.argv[2:]]
for future in futures:
    future.result()
"""


@contextlib.contextmanager
def folding_disk(directory, inodes):
    (directory / "files").mkdir()
    (directory / "disk").mkdir()
    with subprocess.Popen(["/usr/bin/python3", Path(__file__).with_name("folding_disk.py"), "files", "disk", inodes], cwd=directory) as server:
        try:
            until("the disk is mounted", lambda: os.path.ismount(directory / "disk"))
            yield directory / "files/out"
        finally:
            server.terminate()


def deliver(client, how):
    if how == "command":
        return client.attempt("scatter", "--args", "--out", "disk/out", "--leaf", LEAF, stdin="\n".join(SHARDS) + "\n")
    source = "import coterie, subprocess, sys" + {"job": JOB, "calls": CALLS}[how]
    environment = client.environment | {"PYTHONPATH": str(REPOSITORY / "clients/python/src"), "PYTHONUTF8": "1"}
    return subprocess.run([sys.executable, "-c", source, LEAF, *SHARDS], env=environment, cwd=client.directory, capture_output=True, text=True,
                          timeout=TIMEOUT, check=False)


@pytest.mark.parametrize("how", ["command", "job", "calls"])
def test_both_files_are_kept_and_the_delivery_fails(new_cluster, how):
    isolate_mounts()
    with new_cluster(1, http=True) as cluster:
        client = cluster.client()
        token = client.json("credential", "create", "--role", "operator")["key"]
        client.environment |= {"COTERIE_URL": f"http://127.0.0.1:{cluster.nodes[0].http_port}", "COTERIE_TOKEN": token}
        for inodes in ("inodes", "no-inodes"):
            client.directory = cluster.directory / inodes
            client.directory.mkdir()
            with folding_disk(client.directory, inodes) as out:
                done = deliver(client, how)
                assert done.returncode != 0 and "this disk takes" in done.stderr, done.stderr
                assert inodes == "no-inodes" or "did not write" not in done.stderr
                assert sorted(path.read_text() for path in out.rglob("*") if path.is_file()) == sorted(" ".join(SHARDS).split())


def test_a_file_that_is_renamed_in_place_to_another_spelling_stays(new_cluster):
    """This disk cannot exchange two files either, as a network disk cannot."""
    isolate_mounts()
    leaf = 'case $1 in *.JPG) mv "$1" "${1%.*}.jpg";; *) sed -i s/old/new/ "$1";; esac'
    source = "import coterie, sys; coterie.connect().submit(sys.argv[1], shard_files=['*'], in_place=True).save_files()"
    with new_cluster(1, http=True) as cluster:
        client = cluster.client()
        token = client.json("credential", "create", "--role", "operator")["key"]
        client.environment |= {"COTERIE_URL": f"http://127.0.0.1:{cluster.nodes[0].http_port}", "COTERIE_TOKEN": token,
                               "PYTHONPATH": str(REPOSITORY / "clients/python/src")}
        commands = [*client.program, "scatter", "--in-place", "--files", "*", "--leaf", leaf], [sys.executable, "-c", source, leaf]
        with folding_disk(cluster.directory, "no-inodes") as out:
            for number, command in enumerate(commands):
                (top := cluster.directory / f"disk/{number}").mkdir()
                for name in ("a.JPG", "b"):
                    (top / name).write_text("old")
                done = subprocess.run(command, env=client.environment, cwd=top, capture_output=True, text=True, timeout=TIMEOUT, check=False)
                assert done.returncode == 1 and "would go with them" in done.stderr, done.stderr
                assert {path.name: path.read_text() for path in out.with_name(top.name).iterdir()} == {"a.JPG": "old", "b": "new"}
