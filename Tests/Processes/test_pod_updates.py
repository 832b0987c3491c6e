"""A change of a helper container, good or bad, does not break the application beside it."""

import concurrent.futures
import contextlib
import json
import signal
import socket
import subprocess
import threading
import urllib.request

import pytest
from cluster import Client, is_ready, until

NODE_PORT = 30080
MOUNTS = [{"name": "data", "mountPath": "/data"}]
#: Each request holds a connection to Redis for a while. The server retries nothing.
SERVER = """
import http.server, socket, time
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        with socket.create_connection(("127.0.0.1", 6379), 5) as redis:
            for _ in range(2):
                redis.sendall(b"INCR visits\\r\\n")
                assert redis.recv(99).startswith(b":")
                time.sleep(0.05)
        with open("/data/in", "a") as log:
            log.write("served=1\\n")
        self.send_response(200)
        self.end_headers()
http.server.ThreadingHTTPServer(("", 8080), Handler).serve_forever()
"""


def long(*values):
    return pytest.param(*values, marks=pytest.mark.long)


def manifest(kind, name, **rest):
    return {"apiVersion": "v1" if kind in ("Service", "ConfigMap", "Secret") else "apps/v1", "kind": kind, "metadata": {"name": name}, **rest}


def container(name, *command, **rest):
    return {"name": name, "image": "localhost/host", "command": command, "volumeMounts": MOUNTS, **rest}


def workload(kind, name, replicas, application, sidecars=(), volumes=()):
    return manifest(kind, name, spec={
        **({} if kind == "DaemonSet" else {"replicas": replicas}), "selector": {"matchLabels": {"app": name}},
        "template": {"metadata": {"labels": {"app": name}}, "spec": {
            "containers": [application], "initContainers": [{**sidecar, "restartPolicy": "Always"} for sidecar in sidecars],
            "volumes": [{"name": "data", "emptyDir": {}}, *volumes]}}})


def apply(client, *objects, seconds=120):
    text = json.dumps({"apiVersion": "v1", "kind": "List", "items": objects})
    return client.attempt("apply", "-f", "-", "--wait", "--timeout", f"{seconds}s", stdin=text, seconds=seconds + 60)


def roll_out(client, *objects):
    done = apply(client, *objects)
    assert done.returncode == 0, done.stderr


def start_redis(cluster):
    cluster.await_level()
    client = cluster.client()
    server = container("db", "redis-server", "--protected-mode", "no", "--save", "", readinessProbe={"tcpSocket": {"port": 6379}, "periodSeconds": 1})
    roll_out(client, workload("Deployment", "db", 1, server), manifest("Service", "db", spec={"selector": {"app": "db"}, "ports": [{"port": 6379}]}))
    return client


def web(kind, replicas, helper, server="db:6379", version=1):
    """An application whose readiness depends on Redis, and would outlast it by a minute. `version` changes the helper harmlessly."""
    listen = "TCP-LISTEN:6379,fork,reuseaddr"
    objects, volumes = [], []
    sidecars = [container("proxy", "coterie", "ambassador", "redis", "--master", server, "--max-lag", f"{version if helper == 'redis' else 1}s")]
    if helper == "tcp":
        sidecars = [container("proxy", "coterie", "ambassador", "tcp", "--listen", "127.0.0.1:6379", "--to", server, "--retries", str(version))]
    elif helper == "own":
        sidecars = [container("proxy", "socat", f"-t{version}", listen, f"TCP:{server}")]
    elif helper in ("ConfigMap", "Secret"):
        is_secret = helper == "Secret"
        objects = [manifest(helper, "proxy", **{"stringData" if is_secret else "data": {"server": server, "version": str(version)}})]
        volumes = [{"name": "proxy", **({"secret": {"secretName": "proxy"}} if is_secret else {"configMap": {"name": "proxy"}})}]
        sidecars = [container("proxy", "sh", "-c", f"exec socat {listen} TCP:`cat /proxy/server`",
                              volumeMounts=[{"name": "proxy", "mountPath": "/proxy"}])]
    elif helper == "logs":
        sidecars.append(container("logs", "coterie", "sidecar", "logs", "--to", "coterie:", "--grace", f"{version}s"))
    elif helper == "adapter":
        sidecars.append(container("adapter", "coterie", "adapter", "--watch", "/data/in", "--out", "/data/out", "--from", "logfmt", "--to", "json",
                                  "--settle", f"{version}s"))
    probe = {"httpGet": {"port": 8080}, "periodSeconds": 1, "timeoutSeconds": 9, "failureThreshold": 60}
    application = container("app", "/usr/bin/python3", "-c", SERVER, readinessProbe=probe)
    service = manifest("Service", "web", spec={"type": "NodePort", "selector": {"app": "web"}, "ports": [{"port": 8080, "nodePort": NODE_PORT}]})
    return [*objects, service, workload(kind, "web", replicas, application, sidecars, volumes)]


def pods(client):
    return client.json("get", "pods", "-l", "app=web")["items"]


def applications(client):
    """Identifies the processes of the application."""
    return {(pod["metadata"]["uid"], pod["status"]["containerStatuses"][0]["restartCount"]) for pod in pods(client)}


def request():
    """The error, if any."""
    try:
        urllib.request.build_opener(urllib.request.ProxyHandler({})).open(f"http://127.0.0.1:{NODE_PORT}/", timeout=30).close()
    except OSError as error:
        return repr(error)
    return None


@contextlib.contextmanager
def flawless_load():
    until("the Service answers", lambda: request() is None)
    outcomes, is_over = [], threading.Event()

    def visit():
        while not is_over.wait(0.005):
            outcomes.append(request())

    with concurrent.futures.ThreadPoolExecutor() as pool:
        visitors = [pool.submit(visit) for _ in range(4)]
        try:
            yield
        finally:
            is_over.set()
    for visitor in visitors:
        visitor.result()
    failures = [outcome for outcome in outcomes if outcome]
    print(f"{len(failures)} of {len(outcomes)} requests failed")
    assert outcomes and not failures


@pytest.mark.parametrize(("kind", "helper"), [
    *(long(kind, helper) for kind in ("Deployment", "StatefulSet", "DaemonSet") for helper in ("redis", "own", "ConfigMap")), long("Deployment", "Secret")])
def test_a_bad_change_stops_the_rollout(new_cluster, kind, helper):
    replicas = 5 if kind == "Deployment" else 3
    with new_cluster(3 if kind == "DaemonSet" else 1) as cluster:
        client = start_redis(cluster)
        roll_out(client, *web(kind, replicas, helper))
        before = applications(client)
        with flawless_load():
            done = apply(client, *web(kind, replicas, helper, server="db:6397"), seconds=15)
            assert done.returncode != 0 and "waits for the readiness probe of app" in done.stderr, done
            assert sum(map(is_ready, pods(client))) == replicas - 1
            roll_out(client, *web(kind, replicas, helper, version=2))
        assert applications(client) == before


@pytest.mark.parametrize(("kind", "replicas", "helper"), [
    ("StatefulSet", 1, "redis"), *(long("StatefulSet", 1, helper) for helper in ("own", "logs", "adapter")),
    *(long("Deployment", 2, helper) for helper in ("redis", "tcp", "own", "ConfigMap", "logs", "adapter"))])
def test_a_harmless_change_fails_no_request(new_cluster, kind, replicas, helper):
    with new_cluster(1) as cluster:
        client = start_redis(cluster)
        roll_out(client, *web(kind, replicas, helper))
        before = applications(client)
        with flawless_load():
            for version in (2, 3):
                roll_out(client, *web(kind, replicas, helper, version=version))
        assert applications(client) == before


@pytest.mark.long
@pytest.mark.parametrize("helper", ["logs", "adapter"])
def test_the_only_pod_serves_on_beside_a_mistyped_helper(new_cluster, helper):
    with new_cluster(1) as cluster:
        client = start_redis(cluster)
        roll_out(client, *web("StatefulSet", 1, helper))
        with flawless_load():
            done = apply(client, *web("StatefulSet", 1, helper, version="typo"), seconds=15)
            assert done.returncode != 0 and "CrashLoopBackOff" in done.stderr, done
            roll_out(client, *web("StatefulSet", 1, helper))


@pytest.mark.long
def test_a_new_agent_does_not_let_a_bad_change_pass(new_cluster):
    with new_cluster(1, keep_pods=True) as cluster:
        client = start_redis(cluster)
        roll_out(client, *web("StatefulSet", 2, "redis"))
        before, bad = applications(client), web("StatefulSet", 2, "redis", server="db:6397")
        assert apply(client, *bad, seconds=4).returncode != 0
        cluster.kill(cluster.names)
        cluster.start(cluster.names)
        assert apply(client, *bad, seconds=10).returncode != 0
        assert [is_ready(pod) for pod in pods(client)] == [True, False]
        roll_out(client, *web("StatefulSet", 2, "redis"))
        assert applications(client) == before


@pytest.mark.long
@pytest.mark.parametrize("words", [("redis", "--master"), ("tcp", "--to")])
def test_a_worker_is_not_refused_while_its_ambassador_is_replaced(new_cluster, words):
    def worker(version, server="db:6379"):
        proxy = container("proxy", "coterie", "ambassador", *words, server, "--listen", "127.0.0.1:6379", env=[{"name": "V", "value": version}])
        return workload("StatefulSet", "web", 1, container("app", "sh", "-c", "while :; do redis-cli incr jobs; done 2>&1"), [proxy])

    with new_cluster(1) as cluster:
        client = start_redis(cluster)
        for version in "123456":
            roll_out(client, worker(version))
        lines = client.run("logs", "web-0", "-c", "app").splitlines()
        assert lines and lines == [str(number + 1) for number in range(len(lines))]
        assert apply(client, worker("7", server="typo"), seconds=5).returncode != 0
        until("the port is closed", lambda: "refused" in client.run("logs", "web-0", "-c", "app", "--tail", "1"))
        roll_out(client, worker("8"))


@pytest.mark.parametrize("replicas", [3, long(50)])
def test_the_first_connection_to_an_ambassador_works(new_cluster, replicas):
    with new_cluster(1) as cluster:
        client = start_redis(cluster)
        ambassadors = [container("tcp", "coterie", "ambassador", "tcp", "--listen=unix:/data/db", "--to", "db:6379"),
                       container("redis", "coterie", "ambassador", "redis", "--master", "db:6379")]
        script = "echo `redis-cli ping 2>&1` `redis-cli -s /data/db ping 2>&1`; exec sleep 999"
        roll_out(client, workload("Deployment", "web", replicas, container("app", "sh", "-c", script), ambassadors))
        answers = [until("the application has connected", lambda i=i: client.run("logs", f"web-{i}", "-c", "app")) for i in range(replicas)]
        assert answers == ["PONG PONG\n"] * replicas


def redis_cli(port, *words):
    return subprocess.run(["redis-cli", "-p", str(port), *words], capture_output=True, text=True, timeout=60, check=False).stdout


@contextlib.contextmanager
def blocked_client(programs, directory, words, seconds, settings):
    """Yields an ambassador, and the replies to a client that waits in BLPOP through it."""
    with subprocess.Popen(["redis-server", "--port", "7000", "--save", "", *settings], stdout=subprocess.DEVNULL, cwd=directory) as server:
        try:
            with Client(programs, directory).running("proxy", "ambassador", *words, "127.0.0.1:7000", "--listen", "127.0.0.1:7001") as proxy:
                until("the ambassador answers", lambda: redis_cli(7001, "ping") == "PONG\n")
                with socket.create_connection(("127.0.0.1", 7001), 60) as connection, connection.makefile("rb") as replies:
                    connection.sendall(b"BLPOP jobs %d\r\n" % seconds)
                    until("Redis has the command", lambda: "blocked_clients:1" in redis_cli(7000, "info", "clients"))
                    yield proxy, replies
        finally:
            server.terminate()


@pytest.mark.parametrize("words", [("redis", "--master"), ("tcp", "--to")])
@pytest.mark.parametrize(("seconds", "reply", "settings"), [(1, b"*-1\r\n", []), long(0, b"", []), long(0, b"", ["--rename-command", "COMMAND", ""])])
def test_an_ambassador_finishes_the_commands_that_it_has_taken(programs, tmp_path, words, seconds, reply, settings):
    """Without COMMAND, as just after its start, the Redis ambassador does not know which commands block."""
    with blocked_client(programs, tmp_path, words, seconds, settings) as (proxy, replies):
        proxy.send_signal(signal.SIGTERM)
        assert replies.read() == reply
        assert proxy.wait(60) == 0
        assert "unfinished" not in (tmp_path / "proxy.log").read_text()
