"""A bad release is stopped, explained and taken back, and a harmless change of a sidecar ends no work."""

import http.client
import json
import re
import shlex
import shutil

import image_archive
import pytest
from cluster import is_ready, until
from test_pod_updates import NODE_PORT, apply, container, flawless_load, manifest, roll_out, start_redis, workload

SLEEP = ("sleep", "999")
ASKS_ELECTOR = """
import json, sys, time, urllib.request
while True:
    time.sleep(0.3)
    try:
        leads = json.load(urllib.request.urlopen("http://127.0.0.1:4040/v1"))["leader"]
    except OSError:
        continue
    if leads:
        print("leads", sys.argv[1], flush=True)
        assert sys.argv[1] != "bad"
"""
SPEAKS_BEANSTALK = """
import socket, time
def say(*words):
    connection.write(" ".join(words).encode() + b"\\r\\n")
    connection.flush()
    return connection.readline().decode().split()
while True:
    with socket.create_connection(("127.0.0.1", 11300)) as server, server.makefile("rwb") as connection:
        say("watch web"), say("ignore default")
        while True:
            answer = say("reserve")
            time.sleep(0.2)
            if answer[0] == "RESERVED":
                job = answer[1]
                connection.readline()
                HANDLER
"""
#: Keeps its clients' connections, and answers 500 without Redis.
KEEPS_CONNECTIONS = """
import http.server, socket
class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    def do_GET(self):
        try:
            with socket.create_connection(("127.0.0.1", 6379), 1) as redis:
                redis.sendall(b"INCR visits\\r\\n")
                status = 200 if redis.recv(99).startswith(b":") else 500
        except OSError:
            status = 500
        self.send_response(status)
        self.send_header("Content-Length", "0")
        self.send_header("Pod", socket.gethostname())
        self.end_headers()
http.server.ThreadingHTTPServer(("", 8080), Handler).serve_forever()
"""


@pytest.fixture
def client(new_cluster):
    with new_cluster(1) as cluster:
        cluster.await_level()
        yield cluster.client()


def with_spec(thing, **spec):
    return {**thing, "spec": {**thing["spec"], **spec}}


def deployment(*command, replicas=2, **spec):
    return with_spec(workload("Deployment", "web", replicas, container("app", *command)), **spec)


def pattern(kind, application, sidecars=(), **spec):
    template = workload("Deployment", "web", 1, application, sidecars)["spec"]["template"]
    return {"apiVersion": "coterie.internal/v1alpha1", "kind": kind, "metadata": {"name": "web"}, "spec": {**spec, "template": template}}


def ambassador(server="db:6379", retries=1):
    return container("proxy", "coterie", "ambassador", "tcp", "--listen", "127.0.0.1:6379", "--to", server, "--retries", str(retries))


def pods(client):
    return {pod["metadata"]["name"]: pod for pod in client.json("get", "pods", "-l", "app=web")["items"]}


def having(client, text):
    """The pods whose specification contains the text."""
    return {name: pod["metadata"]["uid"] for name, pod in pods(client).items() if text in json.dumps(pod["spec"])}


def changes(client, kind="deployment"):
    return client.json("rollout", "history", f"{kind}/web")["changes"]


def follow_advice(client, failure, kind):
    assert failure.returncode == 1, failure.stderr
    client.run(*shlex.split(re.findall(r"coterie (rollout undo [-\w/ ]+)", failure.stderr)[-1]))
    client.run("rollout", "status", f"{kind}/web", "--timeout", "60s", seconds=90)


@pytest.mark.parametrize("deadline", [{"progressDeadlineSeconds": 8}, pytest.param({}, marks=pytest.mark.long)])
def test_a_late_crash_leaves_the_old_pods_and_its_log(client, deadline):
    roll_out(client, deployment(*SLEEP))
    old = having(client, "999")
    failure = apply(client, deployment("sh", "-c", "sleep 2; echo Traceback >&2; echo bye >&2; exit 3", minReadySeconds=4, **deadline))
    assert "keeps exiting with 3" in failure.stderr and having(client, "999") == old, failure.stderr
    problem = client.json("status")["problems"]["items"][0]
    assert (problem["kind"], problem["command"]) == ("badRollout", "coterie rollout undo deployment/web")
    client.run("delete", "pod", "web-0")
    until("the lost pod is back as it was", lambda: having(client, "999").get("web-0", old["web-0"]) != old["web-0"])
    follow_advice(client, failure, "deployment")
    assert set(pods(client)) == set(having(client, "999")) == {"web-0", "web-1"}
    until("the crashed pod's log is stored", lambda: "Traceback" in client.run("logs", "--stored", "web-2"))
    history = changes(client)
    assert [(change["cause"], change["verdict"]) for change in history] == [("undo", "complete"), ("apply", "failed"), ("create", "complete")]
    assert history[1]["fields"][0].startswith("containers[app].command: sleep 999 -> sh -c") and history[1]["time"]
    assert re.search(r"deployment/web +change 2: failed", client.run("events"))


@pytest.mark.parametrize(("program", "server"), [("redis-clii", "db:6379"), pytest.param("redis-cli", "db:6397", marks=pytest.mark.long)])
def test_a_worker_whose_jobs_all_fail_replaces_no_other(new_cluster, program, server):
    def workers(program, server, **spec):
        worker = container("worker", "sh", "-ec", f"{program} incr jobs | grep -q '^[0-9]' || exit 75; sleep 0.2")
        return pattern("WorkQueue", worker, [ambassador(server)], workers=2, **spec)

    with new_cluster(1) as cluster:
        client = start_redis(cluster)
        roll_out(client, workers("redis-cli", "db:6379"))
        client.run("queue", "put", "web", "--lines", stdin="job\n" * 3000)
        old = set(pods(client))
        failure = apply(client, workers(program, server, minReadySeconds=5, progressDeadlineSeconds=12))
        assert "all jobs of web-2 fail" in failure.stderr, failure.stderr
        assert set(having(client, "redis-cli incr")) & set(having(client, "db:6379")) == old
        before = client.run("exec", "db-0", "--", "redis-cli", "get", "jobs")
        until("the old workers go on", lambda: client.run("exec", "db-0", "--", "redis-cli", "get", "jobs") != before)
        follow_advice(client, failure, "workqueue")
        assert set(pods(client)) == old


def test_a_broken_worker_spares_the_backlog_and_its_replacement_does_not_count(client):
    def workers(script, **spec):
        return pattern("WorkQueue", container("worker", "sh", "-c", script), workers=2, maxAttempts=1, **spec)

    def jobs(state):
        return client.json("queue", "stats", "web")[f"current-jobs-{state}"]

    roll_out(client, workers("sleep 0.5"))
    old = having(client, "sleep")
    client.run("queue", "put", "web", "--lines", stdin="job\n" * 60)
    failure = apply(client, workers("exit 1", minReadySeconds=2, progressDeadlineSeconds=12))
    until("the backlog is gone", lambda: jobs("ready") + jobs("reserved") == 0, seconds=60)
    assert 3 <= jobs("buried") <= 10
    assert "counts once a job succeeds" in failure.stderr and "buried jobs" in failure.stderr, failure.stderr
    client.run("delete", "pod", "web-2")
    until("the idle replacement is doubted", lambda: "earlier jobs" in (client.json("get", "workqueue", "web")["status"]["rollout"].get("lastError") or ""))
    assert having(client, "sleep") == old and changes(client, "workqueue")[0]["verdict"] == "failed"


@pytest.mark.parametrize("handler", ["connection.close(); break", pytest.param("pass", marks=pytest.mark.long)])
def test_a_worker_that_drops_its_jobs_replaces_no_other(client, handler):
    def workers(handler, **spec):
        application = container("app", "/usr/bin/python3", "-c", SPEAKS_BEANSTALK.replace("HANDLER", handler))
        thing = workload("Deployment", "web", 2, application, [container("queue", "coterie", "ambassador", "queue")])
        thing["spec"]["template"]["metadata"]["annotations"] = {"coterie.internal/allow": "queue:web:work"}
        return with_spec(thing, **spec)

    client.run("queue", "put", "web", "--lines", "--ttr", "2s", stdin="job\n" * 1000)
    roll_out(client, workers("say('delete', job)", minReadySeconds=3))
    old = having(client, "'delete'")
    failure = apply(client, workers(handler, minReadySeconds=4, progressDeadlineSeconds=12))
    assert failure.returncode == 1 and "without finishing it" in failure.stderr, failure.stderr
    assert having(client, "'delete'") == old


@pytest.mark.parametrize("replicas", [3, pytest.param(1, marks=pytest.mark.long)])
def test_an_election_is_judged_by_a_new_leader(client, replicas):
    def election(version, **spec):
        return pattern("LeaderElection", container("app", "/usr/bin/python3", "-c", ASKS_ELECTOR, version), replicas=replicas, ttl="3s", **spec)

    def leader_is(version):
        holder = client.json("election", "show", "web").get("holder") or {}
        return holder.get("pod") in having(client, f'"{version}"]')

    roll_out(client, election("first"))
    failure = apply(client, election("bad", minReadySeconds=3))
    assert "crashed as the leader" in failure.stderr, failure.stderr
    until("an old pod leads", lambda: leader_is("first"))
    assert len(having(client, '"first"]')) == max(1, replicas - 1)
    follow_advice(client, failure, "leaderelection")
    roll_out(client, election("second", minReadySeconds=3))
    until("a new pod leads", lambda: leader_is("second"))
    assert len(having(client, '"second"]')) == len(pods(client)) == replicas


@pytest.mark.parametrize("kind", ["ConfigMap", pytest.param("Secret", marks=pytest.mark.long)])
def test_a_bad_setting_does_not_cost_the_newest_release(client, kind):
    def settings(mode):
        return manifest(kind, "site", **{"data" if kind == "ConfigMap" else "stringData": {"MODE": mode}})

    def release(version):
        source = {"configMapRef" if kind == "ConfigMap" else "secretRef": {"name": "site"}}
        application = container("app", "sh", "-ec", f"echo release-{version}; [ $MODE != hunter2 ]; exec sleep 999", envFrom=[source])
        return with_spec(workload("Deployment", "web", 2, application), minReadySeconds=1, progressDeadlineSeconds=8)

    roll_out(client, settings("good"), release(1))
    roll_out(client, settings("good"), release(2))
    failure = apply(client, settings("hunter2"))
    assert changes(client)[0]["fields"] == [f"{kind} site: MODE"]
    assert "hunter2" not in json.dumps(changes(client)) + client.run("events") + client.run("status")
    if kind == "ConfigMap":
        follow_advice(client, failure, "deployment")
        assert client.json("get", "configmap", "site")["data"] == {"MODE": "good"}
    else:
        assert failure.returncode == 1 and "corrected Secret site" in failure.stderr and "rollout undo" not in failure.stderr, failure.stderr
        refusal = client.attempt("rollout", "undo", "deployment/web")
        assert refusal.returncode != 0 and "Secret site" in refusal.stderr, refusal
        roll_out(client, settings("better"))
    assert set(having(client, "release-2")) == set(pods(client)) == {"web-0", "web-1"}


def test_a_pod_that_fails_its_probe_after_an_update_loses_its_connections(new_cluster):
    def web(server):
        probe = {"httpGet": {"port": 8080}, "periodSeconds": 1, "timeoutSeconds": 9, "failureThreshold": 600}
        application = container("app", "/usr/bin/python3", "-c", KEEPS_CONNECTIONS, readinessProbe=probe)
        strategy = {"rollingUpdate": {"maxSurge": 0, "maxUnavailable": 1}}
        return with_spec(workload("Deployment", "web", 2, application, [ambassador(server)]), strategy=strategy)

    def ask(connection):
        """The pod that answers, and its status; None if the connection is closed."""
        try:
            connection.request("GET", "/")
            with connection.getresponse() as answer:
                answer.read()
                return answer.headers["Pod"], answer.status
        except (OSError, http.client.HTTPException):
            return None

    def connect():
        connection = http.client.HTTPConnection("127.0.0.1", NODE_PORT, timeout=30)
        if answer := ask(connection):
            kept[answer[0]] = connection
        return len(kept) == 2

    with new_cluster(1) as cluster:
        client, kept = start_redis(cluster), {}
        service = manifest("Service", "web", spec={"type": "NodePort", "selector": {"app": "web"}, "ports": [{"port": 8080, "nodePort": NODE_PORT}]})
        roll_out(client, service, web("db:6379"))
        until("each pod has a connection", connect)
        client.run("apply", "-f", "-", stdin=json.dumps(web("db:6397")))
        until("the broken pod's connection is closed", lambda: ask(kept["web-1"]) is None)
        assert ask(kept["web-0"]) == ("web-0", 200)


def test_a_worker_finishes_its_job_before_its_ambassador_is_replaced(new_cluster):
    def workers(retries):
        script = "redis-cli -e blpop go 0 > $WORK_RESULT_FILE"
        return pattern("WorkQueue", container("worker", "sh", "-ec", script), [ambassador(retries=retries)], workers=1, maxAttempts=1,
                       minReadySeconds=0)

    def redis(*words):
        return client.run("exec", "db-0", "--", "redis-cli", *words)

    with new_cluster(1) as cluster:
        client = start_redis(cluster)
        roll_out(client, workers(1))
        job = client.run("queue", "put", "web", "--keep-result", stdin="x").strip()
        until("the job waits in Redis", lambda: "blocked_clients:1" in redis("info", "clients"))
        waiting = apply(client, workers(2), seconds=12)
        assert "waits for its queue jobs to finish" in waiting.stderr and "blocked_clients:1" in redis("info", "clients"), waiting.stderr
        redis("rpush", "go", "paid")
        assert "paid" in client.run("queue", "result", job, "--wait", "30s")
        roll_out(client, workers(2))
        # An idle worker's open reserve neither delays an update nor is lost by it.
        roll_out(client, workers(3))
        redis("rpush", "go", "again")
        assert "again" in client.run("queue", "result", client.run("queue", "put", "web", "--keep-result", stdin="x").strip(), "--wait", "20s")
        assert pods(client)["web-0"]["status"]["containerStatuses"][0]["restartCount"] == 0


@pytest.mark.parametrize("image", ["localhost/host", "localhost/tool:1"])
def test_a_changed_log_sidecar_continues_where_it_was(client, tmp_path, image):
    def talker(grace):
        sidecar = container("logs", "coterie", "sidecar", "logs", "--container", "app", "--to", "tcp://sink:5170", "--grace", grace, image=image)
        if image != "localhost/host":
            sidecar["securityContext"] = {"runAsUser": 1000, "readOnlyRootFilesystem": True}
        application = container("app", "sh", "-c", "seq -f line-%g 1000; until [ -e /data/end ]; do sleep 0.1; done; echo last; exec sleep 999")
        return with_spec(workload("StatefulSet", "web", 1, application, [sidecar]), minReadySeconds=0)

    def received(text):
        return client.run("logs", "sink-0").count(text)

    image_archive.write(str(tmp_path / "tool.tar"), "localhost/tool:1", [(shutil.which("busybox"), "bin/sh", 0o755)], {})
    client.run("image", "import", str(tmp_path / "tool.tar"))
    server = container("app", "socat", "-u", "TCP-LISTEN:5170,fork,reuseaddr", "STDOUT")
    roll_out(client, workload("Deployment", "sink", 1, server), manifest("Service", "sink", spec={"selector": {"app": "sink"}, "ports": [{"port": 5170}]}))
    roll_out(client, talker("20s"))
    until("the lines have arrived", lambda: received("line-") >= 1000)
    roll_out(client, talker("21s"))
    client.run("exec", "web-0", "-c", "app", "--", "touch", "/data/end")
    until("the new sidecar has sent the last line", lambda: received('"last"'))
    assert received("line-") == 1000


def test_a_lone_replica_serves_while_its_second_container_is_replaced(client):
    def store(version):
        thing = workload("StatefulSet", "web", 1, container("app", "/usr/bin/python3", "-m", "http.server", "8080"))
        thing["spec"]["template"]["spec"]["containers"].append(container("exporter", "sleep", f"99{version}"))
        return with_spec(thing, minReadySeconds=0)

    roll_out(client, store(1), manifest("Service", "web", spec={"type": "NodePort", "selector": {"app": "web"}, "ports": [{"port": 8080, "nodePort": NODE_PORT}]}))
    with flawless_load():
        for version in (2, 3):
            roll_out(client, store(version))
    assert is_ready(pods(client)["web-0"])
