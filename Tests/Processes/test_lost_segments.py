"""A node's journal lacks segments: by a careless cleanup, or because a snapshot has replaced them."""

import re
import shlex

import pytest
from cluster import Failure, until


def last_segment(node):
    return max(node.data.glob("journal/segment-*"))


def test_a_node_recovers_its_last_segment_from_the_others(new_cluster):
    with new_cluster(3) as cluster:
        node = cluster.nodes[0]
        job = node.client.run("queue", "put", "mail", stdin="kept").strip()
        cluster.kill([node.name])
        last_segment(node).unlink()
        assert "segment 1 is missing" in node.client.run("journal", "verify", "--data", str(node.data), code=1)
        cluster.start([node.name])
        until("the node has healed", lambda: not (node.data / "journal/recovery").exists())
        cluster.await_agreement()
        assert "kept" in node.client.run("queue", "peek", job)


def test_a_single_node_refuses_to_start_until_its_segment_is_back(new_cluster):
    with new_cluster(1) as cluster:
        node = cluster.nodes[0]
        job = node.client.run("queue", "put", "mail", stdin="kept").strip()
        cluster.kill([node.name])
        segment = last_segment(node)
        aside = segment.rename(cluster.directory / "aside")
        with pytest.raises(Failure, match="segment 1 is missing.*put intact files back"):
            cluster.start([node.name])
        aside.rename(segment)
        cluster.start([node.name])
        assert "kept" in node.client.run("queue", "peek", job)


def test_no_write_to_a_deleted_segment_is_acknowledged_and_the_advice_works(new_cluster):
    with new_cluster(1) as cluster:
        node = cluster.nodes[0]
        job = node.client.run("queue", "put", "mail", stdin="kept").strip()
        node.client.run("snapshot", "save", "FILE")
        segment = last_segment(node)
        segment.unlink()
        assert node.client.attempt("--timeout", "2s", "queue", "put", "mail", stdin="lost").returncode != 0
        until("the log names the file", lambda: f"{segment.name} (deleted)" in (cluster.directory / f"{node.name}.log").read_text())
        cluster.kill([node.name])
        with pytest.raises(Failure) as refusal:
            cluster.start([node.name])
        node.client.run(*shlex.split(re.search(r"coterie (snapshot restore [^;]*);", str(refusal.value))[1]))
        cluster.start([node.name])
        assert "kept" in node.client.run("queue", "peek", job)


def test_entries_in_a_snapshot_are_not_reported_as_lost(new_cluster):
    with new_cluster(1) as cluster:
        node = cluster.nodes[0]
        node.client.run("queue", "put", "mail", stdin="kept")
        index = node.client.json("status")["commitIndex"]
        node.client.run("snapshot", "save", "saved")
        node.client.run("snapshot", "restore", "saved", "--data", "restored")
        report = node.client.json("journal", "verify", "--data", "restored")
        assert report["outcome"] == "clean" and report["lastIndex"] >= index
        next(cluster.directory.glob("restored/snapshots/*.snap")).write_bytes(b"")
        done = node.client.attempt("journal", "verify", "--data", "restored")
        assert done.returncode == 1 and "does not check out" in done.stderr
