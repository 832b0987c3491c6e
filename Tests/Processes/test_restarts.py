"""A shard's restarts are bounded and have their causes, and a wait for its job outlasts an outage."""

import re
import signal
import subprocess
import sys

import pytest
from cluster import REPOSITORY, TIMEOUT, until
from test_attempt_history import history, running

#: Puts a folder with the step into an archive, at another time in every attempt.
SAVE = "mkdir -p d; echo $step >d/step; touch -d @$COTERIE_ATTEMPT d d/step; tar cf new d; mv new state"
FIRST_HANGS = "[ $COTERIE_ATTEMPT -gt 1 ] || sleep 600"


def slow_shards(client, count=1):
    """Waits until so many attempts are in the job's history."""
    return until("the attempts are slow", lambda: len(slow := [item for item in running(client, "j") or [] if item["milliseconds"] > 4500]) >= count and slow)


@pytest.mark.parametrize(("step", "code", "attempts"), [("$COTERIE_ATTEMPT", 0, 5), ("0", 1, 2), ("$((COTERIE_ATTEMPT % 2))", 1, 3)])
def test_a_time_limit_is_free_only_after_new_content(new_cluster, step, code, attempts):
    with new_cluster(1) as cluster:
        client = cluster.client()
        leaf = f"step={step}; {SAVE}; [ $COTERIE_ATTEMPT = 5 ] || sleep 600"
        client.run("scatter", "--name=j", "--index=1", "--checkpoint=state", "--retries=0", "--shard-timeout=2s", "--leaf", leaf, code=code)
        assert [shard["attempts"] for shard in client.json("gather", "shards", "j")["shards"]] == [attempts]


@pytest.mark.parametrize("has_root", [False, True])
def test_a_dead_host_is_named(new_cluster, has_root):
    with new_cluster(3, "--silent-node-grace=15s", "--cores=1", hosts=True) as cluster:
        client = cluster.client()
        client.run("scatter", "--detach", "--name=j", "--index=3", "--parallel=3", "--leaf", FIRST_HANGS)
        shards = slow_shards(client, 3)
        root = client.json("get", "pod", "gather-j-root")["spec"]["nodeName"]
        host = next(item["node"] for item in shards if (item["node"] == root) == has_root)
        client = cluster.client(cluster.others(host))
        with client.running("wait", "gather", "wait", "j"):
            cluster.power_off(host)
            until("its shard is silent", lambda: re.search(f"silent +{host}", client.attempt("gather", "shards", "j", "--running").stdout))
            until("the client names the host", lambda: f": node {host} went down" in (cluster.directory / "wait.log").read_text())
        assert {item["error"] for item in history(client, "j")} == {f"node {host} went down"}


def test_a_rolling_restart_of_agents_restarts_no_shard(new_cluster):
    with new_cluster(3, keep_pods=True) as cluster:
        client = cluster.client()
        client.run("scatter", "--detach", "--name=j", "--index=2", "--leaf", "sleep 600")
        slow_shards(client, 2)
        for name in cluster.names:
            cluster.kill([name], signal.SIGTERM)
            cluster.start([name])
            cluster.await_agreement()
            until("the first attempts go on", lambda: [(item["attempt"], item["state"]) for item in running(client, "j") or []] == [(1, "running")] * 2)
        assert "restarts" not in client.json("gather", "show", "j")


@pytest.mark.long
@pytest.mark.parametrize("outage", ["leader", "network"])
def test_a_wait_that_begins_in_an_outage_outlasts_it(new_cluster, outage):
    with new_cluster(3, hosts=outage == "network", http=outage == "leader") as cluster:
        client = cluster.client()
        client.run("scatter", "--name=j", "--index=1", "--leaf", "echo done")
        if outage == "leader":
            client = cluster.client(["n0"])
            cluster.kill(["n1", "n2"])
        else:
            cluster.enter_host("h1")
            client.environment["COTERIE_ADDRESS"] = cluster["h2"].address
            cluster.cut_off("h1")
        waits = {verb: client.start(verb, "gather", verb, "j") for verb in ("wait", "result")}
        if outage == "leader":
            environment = {"PYTHONPATH": str(REPOSITORY / "clients/python/src"), "COTERIE_KEY_FILE": str(cluster.key),
                           "COTERIE_URL": f"http://127.0.0.1:{cluster.nodes[0].http_port}"}
            with open(cluster.directory / "python.log", "wb") as log:
                waits["python"] = subprocess.Popen([sys.executable, "-c", "import coterie; coterie.connect().job('j').wait()"], env=environment, stderr=log)
        try:
            # A command that does not wait measures the usual timeout.
            client.run("--timeout=45s", "gather", "show", "j", code=3)
            for name, process in waits.items():
                said = (cluster.directory / f"{name}.log").read_text()
                assert process.poll() is None and "waiting up to" in said and outage in said, said
            cluster.start(["n1", "n2"]) if outage == "leader" else cluster.heal()
            assert [process.wait(TIMEOUT) for process in waits.values()] == [0] * len(waits)
            assert (cluster.directory / "result.out").read_text() == "done\n"
        finally:
            for process in waits.values():
                process.kill()
                process.wait()


def test_a_wait_for_a_stopped_cluster_fails(new_cluster):
    with new_cluster(1) as cluster:
        client = cluster.client()
        client.environment["COTERIE_ADDRESS"] = cluster["n0"].address
        cluster.kill(["n0"], signal.SIGTERM)
        done = client.attempt("gather", "wait", "j")
        assert done.returncode == 3 and "no cluster answers" in done.stderr and "waiting" not in done.stderr
