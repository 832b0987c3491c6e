"""The accounts of supplied containers and Services, and the problems that follow from them."""

import contextlib
import json
import os
import shlex
import socket
import struct
import threading
import time
import urllib.request

import pytest
from cluster import BRIDGE_IP, Client, note, until

HOST = "localhost/host"
MOUNTS = [{"name": "data", "mountPath": "/data"}]
ADAPTER = "adapter --watch /data/a.log --out /data/out"
LISTENER = "perl -MIO::Socket::INET -e '$l = IO::Socket::INET->new(LocalPort => 8080, Listen => 9); close $c while $c = $l->accept'"
PUT = r"(exec 3<>/dev/tcp/127.0.0.1/11300; printf 'use mail\r\nput 1 0 9 1\r\nx\r\n' >&3; head -n2 <&3)"


def manifest(kind, name, spec):
    group = {"Deployment": "apps/v1", "CronJob": "batch/v1", "Service": "v1"}.get(kind, "coterie.internal/v1alpha1")
    return {"apiVersion": group, "kind": kind, "metadata": {"name": name}, "spec": spec}


def deployment(name, script, *sidecars, allow=None, node=None):
    """Each sidecar is given as the arguments of `coterie`, and is called s0, s1, …"""
    return manifest("Deployment", name, {"selector": {"matchLabels": {"app": name}}, "template": {
        "metadata": {"labels": {"app": name}, "annotations": {"coterie.internal/allow": allow} if allow else {}},
        "spec": {
            "terminationGracePeriodSeconds": 1, "volumes": [{"name": "data", "emptyDir": {}}],
            "nodeSelector": {"kubernetes.io/hostname": node} if node else {},
            "initContainers": [{"name": f"s{number}", "image": HOST, "restartPolicy": "Always", "command": ["coterie", *shlex.split(words)],
                                "volumeMounts": MOUNTS} for number, words in enumerate(sidecars)],
            "containers": [{"name": "web", "image": HOST, "command": ["bash", "-c", script], "volumeMounts": MOUNTS}]}}})


def service(name):
    return manifest("Service", name, {"selector": {"app": name}, "ports": [{"port": 80, "targetPort": 8080}]})


def forever(script):
    return f"while sleep 2; do {script}; done"


def apply(client, *objects):
    client.run("apply", "-f", "-", stdin=json.dumps({"apiVersion": "v1", "kind": "List", "items": objects}))


def listed(client):
    found = client.json("status")["problems"]
    return {(item["kind"], item["object"]["name"]): item for item in found["items"] + found["notices"]["items"]}


@contextlib.contextmanager
def log_server(port, reset_after=None, is_serial=False):
    """Yields the list of the lines that have arrived. A connection that is idle for `reset_after` seconds is reset."""
    lines = []

    def read(connection):
        with connection, connection.makefile("rb") as reader, contextlib.suppress(OSError):
            if reset_after is not None:
                connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            connection.settimeout(reset_after)
            while line := reader.readline():
                lines.append(line)

    def serve(listener):
        with contextlib.suppress(OSError):
            while True:
                reading = threading.Thread(target=read, args=(listener.accept()[0],), daemon=True)
                reading.start()
                if is_serial:
                    reading.join()

    with socket.create_server(("", port)) as listener:
        threading.Thread(target=serve, args=(listener,), daemon=True).start()
        yield lines


def test_describe_and_metrics_show_the_counts(new_cluster):
    script = f"""{LISTENER} &
        printf '{{"n":1}}\\nbad\\n{{"n":2}}\\n' > /data/a.log; until {PUT} > /dev/null 2>&1; do sleep 1; done
        until (: > /dev/tcp/web/80) 2> /dev/null; do sleep 1; done; seq 3; wait"""
    expected = {("s0", "coterie:"): (3, 0, 0), ("s1", "/data/out"): (2, 0, 1), ("s2", "/data/kept"): (1, 2, 0),
                ("s3", "127.0.0.1:11300"): (1, 0, 0), (None, "queue puts"): (1, 0, 0)}
    with new_cluster(1, http=True) as cluster:
        client = cluster.client()

        def counts(*words):
            flows = client.json("describe", *words)["flows"]
            return {(flow["container"], flow["name"]): (flow["delivered"], flow["filtered"], flow["failed"]) for flow in flows}

        apply(client, service("web"), deployment(
            "web", script, "sidecar logs --container web --to coterie:", f"{ADAPTER} --from json --to csv",
            "adapter --watch /data/a.log --out /data/kept --filter 'grep bad || true'", "ambassador queue", allow="queue:mail:put"))
        until("the Service has counted", lambda: counts("service", "web") == {(None, "port 80"): (1, 0, 0)})
        until("the pod has counted", lambda: counts("pod", "web-0") == expected)
        assert "a.log:2: skipped" in client.run("describe", "deployment", "web")
        with urllib.request.urlopen(f"http://127.0.0.1:{cluster.nodes[0].http_port}/metrics", timeout=60) as answer:
            sample = 'coterie_flow_failed_total{kind="Pod",name="web-0",container="s1",flow="/data/out",unit="records"} 1\n'
            assert sample in answer.read().decode()
        assert listed(client) == {}


@pytest.mark.long
def test_a_balancer_that_resets_idle_connections_repeats_lines_twice(programs, tmp_path):
    client = Client(programs, tmp_path)
    (tmp_path / "a.log").write_text("".join(f"payment {number}\n" for number in range(1000)))
    words = ["sidecar", "logs", "--to", "tcp://127.0.0.1:7706", "--file", str(tmp_path / "a.log")]
    with log_server(7706, reset_after=2) as lines:
        with client.running("sidecar", *words) as sidecar:
            until("the lines were repeated twice", lambda: len(lines) >= 3000)
            until("the reset counts as an answer", lambda: (client.directory / "sidecar.log").read_text().count(" is there again") >= 2)
        assert len(lines) == 3000 and len({json.loads(line)["message"] for line in lines}) == 1000 and sidecar.returncode == 0


def test_rotation_numbers_may_count_up(programs, tmp_path):
    client, log = Client(programs, tmp_path), tmp_path / "a.log"
    words = ["sidecar", "logs", "--to", "tcp://127.0.0.1:7707", "--file", str(log), "--spool", str(tmp_path / "spool")]
    with log_server(7707) as lines:
        log.write_text("line 1\n")
        with client.running("first", *words):
            until("the first line has arrived", lambda: lines)
        for number in (1, 2, 3):
            os.utime(log, (number, number))
            log.rename(f"{log}.{number}")
            log.write_text(f"line {number + 1}\n")
        with client.running("second", *words):
            until("the last line has arrived", lambda: b"line 4" in lines[-1])
        assert [json.loads(line)["message"] for line in lines] == ["line 1", "line 2", "line 3", "line 4"]


@pytest.mark.long
def test_workloads_that_fail_at_their_work_are_listed_and_healthy_ones_are_not(new_cluster):
    job = {"template": {"spec": {"restartPolicy": "Never", "terminationGracePeriodSeconds": 1,
                                 "containers": [{"name": "app", "image": HOST, "command": ["sleep", "9999"]}]}}}
    planted = [
        deployment("other-format", forever("echo n=1 >> /data/a.log"), f"{ADAPTER} --from json --to csv"),
        deployment("other-name", forever("echo hi"), "sidecar logs --container app --to coterie:"),
        deployment("deaf-server", forever("echo payment"), f"sidecar logs --to syslog+tcp://{BRIDGE_IP}:5600"),
        deployment("no-database", forever("(: > /dev/tcp/127.0.0.1/5432)"), f"ambassador tcp --listen 127.0.0.1:5432 --to {BRIDGE_IP}:5432"),
        deployment("no-right", forever(PUT), "ambassador queue", allow="queue:mails:put"),
        service("wrong-port"), deployment("wrong-port", forever("(: > /dev/tcp/wrong-port/80)")),
        manifest("WorkQueue", "behind", {"queue": "backlog", "workers": 1, "image": HOST, "command": ["sleep", "10"], "terminationGracePeriodSeconds": 1}),
        manifest("CronJob", "hung", {"schedule": "* * * * *", "concurrencyPolicy": "Forbid", "jobTemplate": {"spec": job}})]
    work = forever("echo hi | tee -a /data/a.log; (: > /dev/tcp/127.0.0.1/5432); redis-cli incr n; redis-cli lpush n x")
    healthy = [service("well"), deployment(
        "well", f"{LISTENER} & redis-server --port 6380 --save '' --dir /data & {work}",
        f"sidecar logs --container web --to tcp://{BRIDGE_IP}:5601 --to tcp://{BRIDGE_IP}:5603",
        f"{ADAPTER} --filter 'grep nothing || true'",
        "ambassador tcp --listen 127.0.0.1:5432 --to well:80", "ambassador redis --master 127.0.0.1:6380")]
    causes = {
        ("notDelivering", "other-format"): "skipped", ("notDelivering", "other-name"): "--container app names no container",
        ("cannotShip", "deaf-server"): "does not read", ("notDelivering", "no-database"): "refused", ("notDelivering", "no-right"): "mail",
        ("notDelivering", "wrong-port"): "port 8080", ("growingBacklog", "backlog"): "jobs wait", ("skippedRuns", "hung"): "still runs"}
    with new_cluster(3, hosts=True) as cluster:
        cluster.enter_bridge()
        client = cluster.client()

        def all_are_listed():
            client.run("queue", "put", "backlog", "--lines", stdin="x\n" * 10)
            time.sleep(5)
            found = listed(client)
            # The workers of the backlog may start late.
            assert found.keys() - causes.keys() <= {("noWorkers", "backlog")}
            return found if found.keys() == causes.keys() else None

        with socket.create_server(("", 5600)), log_server(5601) as lines, log_server(5603, is_serial=True) as serial_lines:
            apply(client, *planted, *healthy)
            found = until("all eight are listed", all_are_listed, 420)
            note(client.run("status") + client.run("describe", "pod", "well-0"))
            for key, cause in causes.items():
                assert cause in found[key]["lastError"], key
                client.run(*shlex.split(found[key]["command"])[1:])
            for name in cluster.names:
                assert listed(cluster.client([name])).keys() == causes.keys(), name
            sent = set(lines)
            until("the server of one connection at a time has all lines", lambda: sent <= set(serial_lines))
            assert len(sent) > 60


@pytest.mark.long
def test_lines_that_miss_their_server_reach_the_log_store(new_cluster):
    script = "seq 30 | sed s/^/receipt-/; sleep 9999"
    with new_cluster(3, hosts=True) as cluster:
        cluster.enter_bridge()
        client = cluster.client(["h1"])

        def stored(pod):
            return {word for word in client.attempt("logs", "--stored", pod).stdout.split() if word.startswith("receipt-")}

        with log_server(5602, reset_after=0.7):
            apply(client, deployment("choked", script, f"sidecar logs --to syslog+tcp://{BRIDGE_IP}:5602", node="h2"),
                  deployment("till", script, f"sidecar logs --to http://{BRIDGE_IP}:9200/", node="h3"))
            until("the lines that were given up are stored", lambda: len(stored("choked-0")) == 30, 420)
            until("their loss is listed", lambda: ("losingInput", "choked") in listed(client))
        until("the server is missed", lambda: ("cannotShip", "till") in listed(client), 120)
        cluster.power_off("h3")
        until("the possible loss is listed", lambda: ("unsentLogs", "till") in listed(client), 120)
        assert not stored("till-0")
        cluster.power_on("h3")
        until("the lines of the crashed host are stored", lambda: len(stored("till-0")) == 30, 120)
        until("the loss is no longer listed", lambda: ("unsentLogs", "till") not in listed(client))
