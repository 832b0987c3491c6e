"""Why a slow shard started over can be read at once, and after its root is gone."""

import json
import subprocess
import sys
from urllib.request import Request, urlopen

from bench.growth import call
from cluster import REPOSITORY, TIMEOUT, until

#: Crashes late, exceeds its time limit, and then runs until it is stopped.
LEAF = 'echo "out $COTERIE_ATTEMPT"; echo "err $COTERIE_ATTEMPT" >&2; if [ $COTERIE_ATTEMPT = 1 ]; then sleep 4; exit 3; fi; sleep 600'


def history(client, name):
    return client.json("gather", "shards", name).get("history", {}).get("attempts", [])


def python_history(cluster):
    program = "import coterie, json; print(json.dumps([[a.error, a.stdout, a.stderr] for a in coterie.connect().job('sweep').history()]))"
    environment = {"PYTHONPATH": str(REPOSITORY / "clients/python/src"), "COTERIE_KEY_FILE": str(cluster.key),
                   "COTERIE_URL": f"http://127.0.0.1:{cluster.nodes[0].http_port}"}
    return json.loads(subprocess.check_output([sys.executable, "-c", program], env=environment, timeout=TIMEOUT))


def running(client, name):
    return (client.ask("gather", "shards", name, "--running") or {}).get("shards")


def test_a_drain_leaves_its_cause_and_what_the_shard_printed_while_it_saved(new_cluster):
    with new_cluster(3) as cluster:
        cluster.await_level()
        client = cluster.client()
        leaf = "trap 'sleep 0.5; echo saved; echo done >&2; exit' TERM; sleep 600 & wait"
        client.run("scatter", "--detach", "--name=sweep", "--index=3", "--leaf", leaf)
        until("the attempts are slow", lambda: sum(item["milliseconds"] > 4500 for item in running(client, "sweep") or []) > 1)
        root = client.json("get", "pod", "gather-sweep-root")["spec"]["nodeName"]
        client.run("drain", next(item["node"] for item in running(client, "sweep") if item["node"] != root))
        attempt = until("the attempt is recorded", lambda: history(client, "sweep"))[0]
        assert (attempt["error"], attempt["stdout"]) == ("its leaf was told to stop, as in a drain", "saved\n")
        assert attempt["stderr"].endswith("done\n")


def test_a_crash_a_time_limit_and_a_cancellation_leave_their_causes(new_cluster):
    with new_cluster(1, http=True) as cluster:
        client = cluster.client()
        with client.running("waiting", "scatter", "--name", "sweep", "--index", "1", "--shard-timeout", "12s", "--leaf", LEAF):
            notices = cluster.directory / "waiting.log"
            until("the client reports the crash", lambda: "exit code 3 (err 1)" in notices.read_text())
            assert "shard 0 starts over: attempt 1 on node n0 ended after " in notices.read_text()
            until("the client reports the time limit", lambda: "timed out" in notices.read_text())
            until("the third attempt is slow", lambda: any(item["milliseconds"] > 5000 for item in running(client, "sweep") or []))
            client.run("gather", "cancel", "sweep")
        until("the cancelled attempt has its log", lambda: history(client, "sweep")[-1]["stdout"] == "out 3\n")
        attempts = history(client, "sweep")
        assert [(item["attempt"], item["state"], item["error"], item["stderr"].splitlines()[0]) for item in attempts] == [
            (1, "failed", "exit code 3", "err 1"), (2, "timedOut", "timed out", "err 2"), (3, "cancelled", "the job was cancelled", "err 3")]
        assert attempts[0]["milliseconds"] >= 3900 and attempts[1]["milliseconds"] >= 11_900
        logs = client.run("gather", "logs", "sweep")
        assert all(logs.count(f"] {stream} {number}\n") == 1 for stream, number in [("err", 1), ("out", 2), ("err", 2), ("out", 3)]), logs
        shards = client.attempt("gather", "shards", "sweep")
        assert "timedOut" in shards.stderr and "timedOut" not in shards.stdout
        assert call(cluster, "/sweep/history")["attempts"] == attempts
        assert python_history(cluster) == [[item["error"], item["stdout"], item["stderr"]] for item in attempts]

        client.run("credential", "create", "--allow", "read", "--file", "reader.key")
        token = (cluster.directory / "reader.key").read_text().strip()
        request = Request(f"http://127.0.0.1:{cluster.nodes[0].http_port}/v1/gathers/sweep/history", headers={"Authorization": f"Bearer {token}"})
        with urlopen(request, timeout=TIMEOUT) as answer:
            assert json.load(answer)["attempts"] == [item | {"stdout": "", "stderr": ""} for item in attempts]
        assert "err 1" not in json.dumps(client.json("gather", "show", "sweep"))


def test_attempt_numbers_and_causes_survive_the_loss_of_every_host(new_cluster):
    with new_cluster(3) as cluster:
        client = cluster.client()
        client.run("scatter", "--detach", "--name", "sweep", "--index", "1", "--leaf", LEAF)
        until("the second attempt runs", lambda: any(item["attempt"] == 2 and item["milliseconds"] > 2000 for item in running(client, "sweep") or []))
        cluster.kill(cluster.names, with_pods=True)
        cluster.start(cluster.names)
        until("the third attempt runs", lambda: any(item["attempt"] == 3 for item in running(client, "sweep") or []), 180)
        until("the lost attempt is recorded", lambda: len(history(client, "sweep")) == 2)
        assert [(item["attempt"], item["state"]) for item in history(client, "sweep")] == [(1, "failed"), (2, "lost")]
        assert history(client, "sweep")[0]["stderr"] == "err 1\n"
        until("the command knows its attempt", lambda: "] out 3\n" in client.run("gather", "logs", "sweep"))


def test_the_log_has_a_crashed_attempt_whose_hedge_continues(new_cluster):
    leaf = 'if [ $COTERIE_ATTEMPT = 1 ]; then sleep 5; echo boom >&2; exit 3; fi; sleep 6'
    with new_cluster(1) as cluster:
        client = cluster.client()
        client.run("scatter", "--name", "hedged", "--index", "1", "--parallel", "2", "--hedge", "2s", "--leaf", leaf)
        assert client.run("gather", "logs", "hedged").count("] boom\n") == 1
