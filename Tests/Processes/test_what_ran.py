"""`gather show` and `gather shards` say what a job has run, to those who may read its results."""

import json
import os
import time
from datetime import datetime

import pytest
from cluster import until

BURN = "python3 -c 'import time\nwhile time.process_time() < 0.3: pass'; sleep 1; echo $seed"


@pytest.fixture
def cluster(new_cluster):
    with new_cluster(1) as cluster:
        cluster.await_level()
        yield cluster


def test_show_has_the_recipe_without_values_and_only_for_readers_of_results(cluster):
    client, project = cluster.client(), cluster.directory / "project"
    (project / "lib").mkdir(parents=True)
    # The large file has more blobs than `show` would fetch.
    for name, size in [("a.bin", 40 << 20), ("lib/x.py", 700), ("m.bin", 3 << 20), ("z.txt", 1)]:
        (project / name).write_bytes(os.urandom(size))
    client.run("scatter", "--name=sweep", "--grid=seed=1..2", "--setup=echo prepared", "--env=TOKEN=hunter2", "--workdir=project", "--leaf=true")
    shown = client.json("gather", "show", "sweep")
    assert (shown["grid"], shown["setup"], shown["variables"]) == (["seed=1..2"], "echo prepared", ["TOKEN"])
    assert shown["files"]["names"] == ["a.bin", "lib/", "m.bin", "z.txt"] and shown["files"]["allNamed"]
    assert "hunter2" not in json.dumps(shown) + client.run("gather", "show", "sweep")
    client.run("credential", "create", "--role=reader", "--file=reader.key")
    assert not {"grid", "setup", "variables", "files"} & set(client.json("gather", "show", "sweep", "--key=reader.key", "--address", cluster["n0"].address))


def test_shards_have_their_start_their_cpu_time_and_their_source(cluster):
    client, began = cluster.client(), time.time()
    for name, seeds in [("first", "1,2"), ("second", "0,2"), ("third", "2")]:
        assert client.run("scatter", "--cache", "--name", name, f"--grid=seed={seeds}", "--leaf", BURN).split() == seeds.split(",")
    first, second, third = (client.json("gather", "shards", name)["shards"] for name in ("first", "second", "third"))
    for shard in first:
        assert 290 <= shard["cpuMilliseconds"] <= shard["milliseconds"] - 900 and "reusedFrom" not in shard
        assert began < datetime.fromisoformat(shard["startedAt"]).timestamp() < time.time()
    assert [shard.get("reusedFrom") for shard in second + third] == [None] + [{"gather": "first", "shard": 1}] * 2
    assert third[0]["startedAt"] == first[1]["startedAt"] and " first/1 " in client.run("gather", "shards", "third")


def test_a_cancelled_shard_has_its_time(cluster):
    client = cluster.client()
    client.run("scatter", "--detach", "--name=slow", "--index=1", "--leaf=sleep 600")
    until("it has run", lambda: any(item["milliseconds"] > 1000 for item in (client.ask("gather", "shards", "slow", "--running") or {}).get("shards", [])))
    client.run("gather", "cancel", "slow", "--shard=0")
    client.attempt("gather", "wait", "slow")
    [shard] = client.json("gather", "shards", "slow")["shards"]
    assert shard["milliseconds"] > 900 and shard["startedAt"]
