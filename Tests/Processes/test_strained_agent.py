"""An agent under strain: without free descriptors, with many new watchers of its events, and with a long log to replay."""

import contextlib
import http.client
import json
import os
import resource
import socket
import time
from pathlib import Path

from bench.growth import add_cancelled_jobs, call
from cluster import TIMEOUT, is_ready, until

FALSE_CAUSES = ("no longer has the address", "connections fail", "the disk")


def log_of(cluster, name):
    return (cluster.directory / f"{name}.log").read_text()


def problems(client):
    return json.dumps((client.ask("status") or {}).get("problems"))


def cpu_seconds(node):
    return int(Path(f"/proc/{node.process.pid}/schedstat").read_text().split()[0]) / 1e9


@contextlib.contextmanager
def file_limit(node, count):
    usual = resource.prlimit(node.process.pid, resource.RLIMIT_NOFILE)
    resource.prlimit(node.process.pid, resource.RLIMIT_NOFILE, (count, usual[1]))
    try:
        yield
    finally:
        resource.prlimit(node.process.pid, resource.RLIMIT_NOFILE, usual)


def start_pod(client, **spec):
    container = {"name": "main", "image": "localhost/host", "command": ["sleep", "900"],
                 "livenessProbe": {"exec": {"command": ["true"]}, "periodSeconds": 1, "timeoutSeconds": 30, "failureThreshold": 1}}
    client.run("apply", "-f", "-", stdin=json.dumps({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "kept"}, "spec": {"containers": [container], **spec}}))
    until("the pod is ready", lambda: is_ready(client.json("get", "pod", "kept")))
    client.run("exec", "kept", "--", "touch", "/tmp/first-run")


def check_pod(client):
    assert client.json("get", "pod", "kept")["status"]["containerStatuses"][0]["restartCount"] == 0
    client.run("exec", "kept", "--", "test", "-e", "/tmp/first-run")


def test_an_agent_without_any_descriptor_names_the_cause_and_recovers(new_cluster):
    with new_cluster(3, hosts=True) as cluster:
        victim, other = (cluster[name] for name in cluster.others(cluster.leader()))
        client = other.client
        start_pod(client, nodeName=victim.name)
        client.run("queue", "set", "filler", "job-size=1MiB")
        with file_limit(victim, 3):
            # The victim's journal needs a new file for these.
            for _ in range(20):
                client.run("queue", "put", "filler", stdin="x" * (1 << 20))
            until("status names the cause", lambda: "its agent lacks file descriptors" in problems(client))
            # Four link tests in a row would condemn a link. Meanwhile the tests of the other nodes wait at the victim's port.
            before = cpu_seconds(victim)
            time.sleep(10)
            assert cpu_seconds(victim) - before < 3
            seen = problems(client) + "".join(log_of(cluster, name) for name in cluster.names)
            assert [cause for cause in FALSE_CAUSES if cause in seen] == []
        assert f"its limit of 3 open files (close connections to it, or raise the limit: prlimit --pid {victim.process.pid} " in seen
        until("the node has recovered", lambda: "file descriptors are free again" in log_of(cluster, victim.name))
        until("status has forgotten it", lambda: "descriptors" not in problems(client))
        assert len(victim.client.json("queue", "jobs", "filler")["jobs"]) == 20
        check_pod(client)


def test_status_answers_while_connections_use_up_the_descriptors(new_cluster):
    with new_cluster(1) as cluster:
        node = cluster.nodes[0]
        with file_limit(node, len(os.listdir(f"/proc/{node.process.pid}/fd")) + 100):
            with contextlib.ExitStack() as idle:
                for _ in range(200):
                    idle.enter_context(socket.create_connection((node.ip, int(node.address.split(":")[1]))))
                until("status names the cause", lambda: "its agent lacks file descriptors" in problems(node.client))
            until("the node has recovered", lambda: "file descriptors are free again" in log_of(cluster, node.name))
            assert node.client.run("scatter", "--index", "1", "--leaf", "echo hi") == "hi\n"


def test_each_of_many_new_watchers_gets_all_events_in_order(new_cluster):
    with new_cluster(1, http=True) as cluster, contextlib.ExitStack() as stack:
        add_cancelled_jobs(cluster, 150)
        links = [http.client.HTTPConnection("127.0.0.1", cluster.nodes[0].http_port, timeout=TIMEOUT) for _ in range(20)]
        for link in links:
            stack.callback(link.close)
            link.request("GET", "/v1/events", headers={"Authorization": "Bearer " + cluster.key.read_text().strip()})
        call(cluster, "", {"name": "last", "leaf": "true", "index": 1})
        for link in links:
            lines, index, event = link.getresponse(), 0, {"subject": {}}
            while event["subject"].get("id") != "last":
                number, kind, data, _ = (lines.readline().decode() for _ in range(4))
                index, event = index + 1, json.loads(data.removeprefix("data: "))
                assert (number, kind, event["index"]) == (f"id: {index}\n", f"event: {event['kind']}\n", index)
            assert index > 150
        assert len(call(cluster, "")["gathers"]) == 151


def test_a_replay_keeps_the_pods_and_gives_no_old_answer(new_cluster):
    with new_cluster(1, http=True, keep_pods=True) as cluster:
        client = cluster.client()
        add_cancelled_jobs(cluster, 300)
        client.run("uncordon", "n0")
        start_pod(client)
        client.run("scatter", "--name", "kept", "--keep", "1h", "--index", "1", "--leaf", "echo costly")
        cluster.kill(["n0"])
        cluster.start(["n0"])
        assert client.run("gather", "result", "kept") == "costly\n"
        assert "replayed the log up to entry" in log_of(cluster, "n0")
        check_pod(client)
