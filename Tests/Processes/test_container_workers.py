"""Container workers as plain processes without root. scripts/check kubernetes runs them on Kubernetes."""

import concurrent.futures
import http.server
import json
import pwd
import re
import signal
import ssl
import subprocess
import sys
import threading
import time
import urllib.request
from pathlib import Path

import pytest
import stand_ins
from cluster import REPOSITORY, TIMEOUT, Node, isolate_mounts, until, workspace

OLD, NEW = ("sha256:" + digit * 64 for digit in "21")
CACHED = ("scatter", "--cache", "--index", "2", "--leaf", "echo $EDITION")


@pytest.fixture
def cluster(new_cluster, programs):
    with workspace() as directory:
        made = new_cluster(1, "--sandbox=none", "--silent-node-grace=2s", programs=stand_ins.copy_programs(programs, directory),
                           user=pwd.getpwnam("nobody"), http=True)
        made.nodes[0].flags.append("--container-workers")
        with made:
            yield made


@pytest.fixture
def kubernetes():
    """An API server that knows one pod. Yields the pod, and the variables that lead to the server."""
    spec = {"containers": [{"name": "worker", "image": f"tools@{OLD}"}]}
    pod = {"spec": spec, "status": {"containerStatuses": [{"name": "worker", "containerID": "1", "state": {"running": {}}}]}}

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            body = json.dumps(pod).encode()
            self.send_response(200)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

    isolate_mounts()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "mode=755", "tmpfs", "/var/run"], check=True, timeout=TIMEOUT)
    account = Path("/var/run/secrets/kubernetes.io/serviceaccount")
    account.mkdir(parents=True)
    for name in ("token", "namespace"):
        (account / name).write_text("test")
    command = "openssl req -x509 -newkey ed25519 -nodes -keyout key -out ca.crt -subj /CN=api -addext subjectAltName=IP:127.0.0.1"
    subprocess.run(command.split(), cwd=account, check=True, capture_output=True, timeout=TIMEOUT)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(account / "ca.crt", account / "key")
    with http.server.HTTPServer(("127.0.0.1", 0), Handler) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield pod, {"KUBERNETES_SERVICE_HOST": "127.0.0.1", "KUBERNETES_SERVICE_PORT": str(server.server_port)}
        server.shutdown()


def workers(cluster):
    return [member["name"] for member in cluster["n0"].client.json("members")["members"] if member["worker"]]


def add_worker(cluster, image, edition="", **variables):
    node = Node(cluster, len(cluster.nodes))
    node.flags += ["--join", cluster["n0"].address, "--worker", f"--worker-image={image}", "--cores=2", "--shared-dir=/"]
    node.environment = {"EDITION": edition, **variables}
    cluster.nodes.append(node)
    cluster.start([node.name])
    until("the worker has the log", lambda: node.client.json("status")["appliedIndex"] and node.name in workers(cluster))
    return node.name


def wanted_cores(cluster):
    with urllib.request.urlopen(f"http://127.0.0.1:{cluster['n0'].http_port}/metrics", timeout=TIMEOUT) as answer:
        return int(re.findall(r"^coterie_gather_wanted_cores (\d+)", answer.read().decode(), re.M)[0])


def test_a_job_waits_for_workers_and_refusals_do_not(cluster):
    client = cluster["n0"].client
    for flags, remedy in (("--image debian:12", "--image"), ("--gpus 1", "--gpus")):
        done = client.attempt("scatter", *flags.split(), "--index", "1", "--leaf", "true")
        assert done.returncode == 2 and f"leave out {remedy}" in done.stderr
    pod = "{apiVersion: v1, kind: Pod, metadata: {name: a}, spec: {containers: [{name: a, image: nginx}]}}"
    assert "expand --for kubernetes" in client.attempt("apply", "-f", "-", stdin=pod).stderr
    with client.running("job", "scatter", "--memory=200Mi", "--index=3", "--leaf", "echo $COTERIE_NODE") as job:
        until("the job says why it waits", lambda: "no worker node is running" in (cluster.directory / "job.log").read_text())
        until("the metric shows the waiting work", lambda: wanted_cores(cluster) == 3)
        add_worker(cluster, "tools:1")
        assert job.wait(TIMEOUT) == 0
    assert (cluster.directory / "job.out").read_text() == "n1\n" * 3
    assert "the digest of the workers' image tools:1 is unknown" in client.attempt(*CACHED).stderr
    client.run("credential", "create", "--role=runner", "--file=runner.key")
    assert client.run("scatter", "--key=runner.key", "--address", cluster["n0"].address, "--here", "--index=1", "--leaf=pwd") == f"{cluster.directory}\n"
    assert client.json("status")["unhealthy"] == []


def test_a_rollout_mixes_no_images(cluster):
    client = cluster["n0"].client
    old = add_worker(cluster, f"tools@{OLD}", "old")
    assert client.run(*CACHED) == "old\nold\n"
    assert client.attempt(*CACHED).stderr == "coterie: scatter: reused 2 of 2 shards from the cache\n"
    job = client.run("scatter", "--detach", "--index=4", "--leaf", '[ $COTERIE_SHARD = 0 -o $EDITION = new ] || sleep 600; echo $EDITION').strip()
    until("a shard is done", lambda: client.json("gather", "show", job)["shards"]["successful"])
    add_worker(cluster, NEW, "new")
    done = client.attempt(*CACHED)
    assert done.stdout == "new\nnew\n" and "the workers' image" in done.stderr
    shown = client.json("gather", "show", job)
    assert shown["shards"]["successful"] == 1 and shown["workerImage"] == OLD
    cluster.kill([old], signal.SIGTERM)
    done = client.attempt("gather", "attach", job)
    assert done.returncode == 1 and f"image has changed from {OLD} to {NEW}" in done.stderr
    done = client.attempt("gather", "retry", job)
    assert done.stdout == "old\nnew\nnew\nnew\n" and "1 of 4 shards keep the results that they made in an earlier image" in done.stderr
    until("the old worker is forgotten", lambda: workers(cluster) == client.json("status")["workers"] == ["n2"])


def test_workers_that_are_idle_for_their_image_are_named(cluster):
    client, old = cluster["n0"].client, add_worker(cluster, OLD)
    add_worker(cluster, NEW)
    with client.running("job", "scatter", "--index=3", "--leaf=sleep 600"):
        notice = f"does not use all workers: worker node {old} has another image"
        until("the client names the idle worker", lambda: notice in (cluster.directory / "job.log").read_text())
    [notice] = client.json("status")["problems"]["notices"]["items"]
    assert notice["kind"] == "mixedImages" and old in notice["lastError"] and "rollout restart" in notice["remedy"]
    cluster.kill([old], signal.SIGTERM)
    until("the notice ends", lambda: not client.json("status")["problems"]["notices"]["items"])


@pytest.mark.parametrize("flags", [[], ["--parallel=1"]])
def test_a_worker_finishes_its_shards_and_takes_no_more(kubernetes, cluster, flags):
    pod, variables = kubernetes
    pod["spec"]["terminationGracePeriodSeconds"] = 600
    client, place = cluster["n0"].client, cluster.directory
    old = add_worker(cluster, "auto", "first", **variables)
    # A shard takes both cores.
    leaf = f"touch {place}/began; until [ -e {place}/go ]; do sleep 0.1; done; echo $EDITION $COTERIE_ATTEMPT"
    job = client.run("scatter", "--detach", "--index=2", "--cpus=2", *flags, "--leaf", leaf).strip()
    until("the shard runs", (place / "began").exists)
    cluster.send(old, signal.SIGTERM)
    until("the worker is cordoned", lambda: client.json("status")["cordoned"] == [old])
    (place / "go").touch()
    assert cluster[old].process.wait(TIMEOUT) == 0
    # The same node returns, as after a restart of its container, and must not be cordoned any more.
    pod["status"]["containerStatuses"][0]["containerID"] = "2"
    cluster[old].environment["EDITION"] = "second"
    cluster.start([old])
    assert client.run("gather", "attach", job) == "first 1\nsecond 1\n"


def test_a_deleted_worker_keeps_its_shard_while_the_cluster_is_silent(kubernetes, cluster):
    pod, variables = kubernetes
    pod["spec"]["terminationGracePeriodSeconds"] = 600
    client, place = cluster["n0"].client, cluster.directory
    name = add_worker(cluster, "auto", **variables)
    client.run("scatter", "--detach", "--name=last", "--index=1", "--leaf", f"touch {place}/began; until [ -e {place}/go ]; do sleep 0.1; done; echo done")
    until("the shard runs", (place / "began").exists)
    cluster.send("n0", signal.SIGSTOP)
    cluster.send(name, signal.SIGTERM)
    time.sleep(5)
    cluster.send("n0", signal.SIGCONT)
    (place / "go").touch()
    assert cluster[name].process.wait(TIMEOUT) == 0
    assert client.run("gather", "result", "last", seconds=30) == "done\n"


def test_the_root_stays_for_the_shards_of_other_deleted_workers(kubernetes, cluster):
    pod, variables = kubernetes
    pod["spec"]["terminationGracePeriodSeconds"] = 600
    client, place = cluster["n0"].client, cluster.directory
    names = [add_worker(cluster, "auto", **variables) for _ in range(2)]
    leaf = f"touch {place}/began-$COTERIE_NODE; until [ -e {place}/go-$COTERIE_NODE ]; do sleep 0.1; done; echo $COTERIE_ATTEMPT"
    client.run("scatter", "--detach", "--name=last", "--index=2", "--cpus=2", "--leaf", leaf)
    until("both shards run", lambda: len(list(place.glob("began-*"))) == 2)
    root = client.json("get", "pod", "gather-last-root")["spec"]["nodeName"]
    for name in names:
        cluster.send(name, signal.SIGTERM)
    until("both are cordoned", lambda: len(client.json("status")["cordoned"]) == 2)
    (place / f"go-{root}").touch()
    with pytest.raises(subprocess.TimeoutExpired):
        cluster[root].process.wait(5)
    for name in names:
        (place / f"go-{name}").touch()
    assert [cluster[name].process.wait(TIMEOUT) for name in names] == [0, 0]
    assert client.run("gather", "result", "last") == "1\n1\n"


def test_a_worker_stops_its_shards_before_its_grace_period_ends(kubernetes, cluster):
    pod, variables = kubernetes
    pod["spec"]["terminationGracePeriodSeconds"] = 11
    client, notes = cluster["n0"].client, cluster.directory / "notes"
    name = add_worker(cluster, "auto", **variables)
    client.run("scatter", "--detach", "--index=1", "--leaf", f"trap 'echo saved >{notes}' TERM; touch {notes}; sleep 600 & wait")
    until("the shard runs", notes.exists)
    began = time.monotonic()
    cluster.kill([name], signal.SIGTERM)
    assert 2 < time.monotonic() - began < 11 and notes.read_text() == "saved\n"


@pytest.mark.long
def test_a_forgotten_worker_returns(cluster):
    frozen, killed = add_worker(cluster, OLD), add_worker(cluster, OLD)
    cluster.kill([killed])
    cluster.send(frozen, signal.SIGSTOP)
    until("both are forgotten", lambda: not workers(cluster))
    cluster.send(frozen, signal.SIGCONT)
    assert cluster["n0"].client.run("scatter", "--index=1", "--leaf", "echo $COTERIE_NODE") == f"{frozen}\n"
    cluster.start([killed])
    until("both are back", lambda: sorted(cluster["n0"].client.json("status")["workers"]) == [frozen, killed])


@pytest.mark.long
def test_a_job_outlasts_any_number_of_stopped_workers(cluster):
    client, began = cluster["n0"].client, cluster.directory / "began"
    job = client.run("scatter", "--detach", "--retries=0", "--index=1", "--leaf", f"touch {began}; sleep $EDITION; echo done").strip()
    for _ in range(8):
        name = add_worker(cluster, OLD, "600")
        until("the shard runs", began.exists)
        cluster.kill([name], signal.SIGTERM)
        began.unlink()
    add_worker(cluster, OLD, "0")
    assert client.run("gather", "attach", job) == "done\n"


@pytest.mark.long
def test_a_worker_without_an_image_is_turned_away(cluster):
    assert cluster.add("--worker").process.wait(TIMEOUT) != 0
    assert "has only container workers" in (cluster.directory / "n1.log").read_text()


def run_python(cluster, script):
    variables = {"PYTHONPATH": str(REPOSITORY / "clients/python/src"), "COTERIE_URL": f"http://127.0.0.1:{cluster['n0'].http_port}",
                 "COTERIE_KEY_FILE": str(cluster.key), "HOME": str(cluster.directory)}
    return subprocess.run([sys.executable, "-c", script], env=variables, cwd="/", capture_output=True, text=True, timeout=60, check=False)


@pytest.mark.long
def test_an_executor_fails_if_the_image_has_no_python(cluster):
    (tools := cluster.directory / "tools").mkdir()
    for program in Path("/usr/bin").iterdir():
        if not program.name.startswith("python"):
            (tools / program.name).symlink_to(program)
    add_worker(cluster, OLD, PATH=str(tools))
    done = run_python(cluster, "import coterie\nwith coterie.Executor(python='python3') as pool: pool.submit(int).result()")
    assert done.returncode == 1 and "no node can run the calls" in done.stderr


@pytest.mark.long
def test_a_joblib_loop_grows_with_its_pool(cluster):
    add_worker(cluster, OLD)
    place = cluster.directory
    # No call ends before six have begun, which is more than the loop dispatches for one worker.
    script = f"""import coterie.joblib, joblib, os, subprocess
def call(n): subprocess.run("touch {place}/began%d; until [ $(ls {place}/began* | wc -l) -ge 6 ]; do sleep 0.1; done" % n, shell=True)
with joblib.parallel_config(backend="coterie"): print(len(joblib.Parallel()(joblib.delayed(call)(n) for n in range(20))))"""
    with concurrent.futures.ThreadPoolExecutor() as threads:
        loop = threads.submit(run_python, cluster, script)
        until("the loop runs", lambda: len(list(place.glob("began*"))) == 2)
        for _ in range(2):
            add_worker(cluster, OLD)
        assert loop.result().stdout == "20\n", loop.result().stderr


def test_a_checkpoint_outlasts_its_deleted_worker(kubernetes, cluster):
    pod, variables = kubernetes
    pod["spec"]["terminationGracePeriodSeconds"] = 30
    client, began = cluster["n0"].client, cluster.directory / "began"
    name = add_worker(cluster, "auto", **variables)
    leaf = f"cat state && exit; trap 'echo saved >new; mv new state' TERM; touch {began}; sleep 600 & wait"
    job = client.run("scatter", "--detach", "--index=1", "--retries=0", "--checkpoint=state", "--leaf", leaf).strip()
    until("the shard runs", began.exists)
    cluster.kill([name], signal.SIGTERM)
    add_worker(cluster, "auto", **variables)
    assert client.run("gather", "attach", job) == "saved\n"
