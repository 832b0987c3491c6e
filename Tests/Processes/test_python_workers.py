"""Python programs in pods reach their cluster with the pod's permissions, and work on queues as other workers do."""

import json
import re
import shutil
import signal
import subprocess
from pathlib import Path

import cloudpickle
import image_archive
import pathspec
import pytest
from cluster import REPOSITORY, TIMEOUT, until
from test_pod_environment import alices_cluster
from test_pod_updates import apply, manifest, roll_out

PYTHON = "/usr/bin/python3"
ALLOW = "coterie.internal/allow"
#: Numbers take a moment, and those that end in 0 fail. `hold` lasts until the file `go` exists.
HANDLE = """
import os, sys, time, coterie
cluster = coterie.connect()
def handle(text):
    assert os.environ["VERSION"] != "bad"
    time.sleep(0.05)
    while text == "hold" and not os.path.exists(os.environ["PYTHONPATH"] + "/go"):
        time.sleep(0.05)
    if text.endswith("0"):
        raise ValueError(f"no customer {text}")
    cluster.queue("done").put(text)
"""
EACH_JOB = HANDLE + "handle(sys.stdin.read().strip())"
LOOP = HANDLE + """
for job in cluster.queue("work").jobs():
    try:
        with job:
            handle(job.text.strip())
    except (ValueError, AssertionError):
        pass
"""
TRIES_PERMISSIONS = """
import os, coterie
cluster = coterie.connect()
def attempt(action):
    try:
        action()
        return "ok"
    except coterie.CoterieError as error:
        return error.code
mine = cluster.queue("mine")
uses = [lambda: mine.put("x"), mine.counts, lambda: mine.reserve(0), lambda: cluster.queue("other").put("x"), lambda: cluster.submit("true")]
print(*map(attempt, uses), flush=True)
"""


def library(cluster):
    """A folder with the client and the packages that it needs."""
    folder = cluster.directory / "library"
    if not folder.exists():
        for package in (REPOSITORY / "clients/python/src/coterie", Path(cloudpickle.__file__).parent, Path(pathspec.__file__).parent):
            shutil.copytree(package, folder / package.name)
        subprocess.run([PYTHON, "-m", "compileall", "-q", str(folder)], check=True, timeout=TIMEOUT)
    return folder


def template(cluster, program, allow, version="1", image="localhost/host", has_mounts=True):
    variables = {"PYTHONPATH": "/library" if has_mounts else str(library(cluster)), "VERSION": version}
    worker = {"name": "worker", "image": image, "command": [PYTHON, "-c", program], "env": [{"name": n, "value": v} for n, v in variables.items()]}
    spec = {"containers": [worker], "terminationGracePeriodSeconds": 3}
    if has_mounts:
        worker["volumeMounts"] = [{"name": "library", "mountPath": "/library", "readOnly": True}]
        spec["volumes"] = [{"name": "library", "hostPath": {"path": str(library(cluster))}}]
    return {"metadata": {"labels": {"app": "py"}, "annotations": {ALLOW: allow}}, "spec": spec}


def deployment(cluster, replicas, version="1", image="localhost/host", **more):
    pod = template(cluster, LOOP, "queue:work:work,queue:done:put", version, image)
    return manifest("Deployment", "py", spec={"replicas": replicas, "selector": {"matchLabels": {"app": "py"}}, "template": pod, **more})


def work_queue(cluster, replicas, version="1"):
    spec = {"queue": "work", "workers": replicas, "template": template(cluster, EACH_JOB, "queue:done:put", version)}
    return {"apiVersion": "coterie.internal/v1alpha1", "kind": "WorkQueue", "metadata": {"name": "py"}, "spec": spec}


def run_pod(client, pod):
    """Returns what the pod has printed."""
    pod["metadata"]["name"], pod["spec"]["restartPolicy"] = "p", "Never"
    client.run("apply", "-f", "-", stdin=json.dumps({"apiVersion": "v1", "kind": "Pod", **pod}))
    until("the pod has ended", lambda: client.json("get", "pod", "p")["status"]["phase"] in ("Succeeded", "Failed"))
    return client.run("logs", "p")


def import_python_image(cluster):
    """An image with Python and a shell, and none of the other libraries of the host."""
    standard = Path(subprocess.check_output([PYTHON, "-c", "import os; print(os.path.dirname(os.__file__))"], text=True).strip())
    modules = [str(path) for path in standard.rglob("*") if path.suffix in (".py", ".so") and path.is_file() and "config" not in path.parent.name]
    linked = subprocess.check_output(["ldd", PYTHON, *(path for path in modules if path.endswith(".so"))], text=True, timeout=TIMEOUT)
    files = sorted({PYTHON, "/bin/sh", *modules, *re.findall(r"(/\S+) \(0x", linked)})
    image_archive.write(str(cluster.directory / "python.tar"), "localhost/python:1", [(path, path[1:], 0o755) for path in files], {"User": "1000"})
    cluster.client().run("image", "import", "python.tar")
    return "localhost/python:1"


def put(client, bodies, *flags):
    client.run("queue", "put", "work", "--lines", *flags, stdin="".join(f"{body}\n" for body in bodies))


def jobs(client, queue="work"):
    return client.json("queue", "jobs", queue, "--limit", "1000")["jobs"]


def holders(client):
    return [job["pod"] for job in jobs(client) if job["state"] == "reserved" and job["priority"] == 0]


@pytest.mark.parametrize("place", ["host", "image", "rootless", "no sandbox"])
def test_a_pod_has_exactly_its_permissions(new_cluster, place):
    """No node here serves HTTP."""
    flags = ["--sandbox", "none"] if place == "no sandbox" else []
    with alices_cluster(new_cluster) if place == "rootless" else new_cluster(1, *flags) as cluster:
        image = import_python_image(cluster) if place == "image" else "localhost/host"
        pod = template(cluster, TRIES_PERMISSIONS, "queue:mine:put", image=image, has_mounts=not flags)
        assert run_pod(cluster.client(), pod) == "ok ok notAllowed notAllowed notAllowed\n"


def test_a_pod_uses_jobs_and_locks_also_after_its_console_is_killed(new_cluster):
    program = """
import os, coterie
cluster = coterie.connect()
os.kill(int(open(f"/proc/self/task/{os.getpid()}/children").read()), 9)
with cluster.lock("one"):
    job = cluster.submit("echo $1", args=["a", "b"])
    print(job.result().split(), job.status()["mine"])
"""
    with new_cluster(1) as cluster:
        assert run_pod(cluster.client(), template(cluster, program, "jobs,election:one")) == "['a', 'b'] True\n"


def test_a_worker_outlives_its_agent_and_gives_its_job_back_when_it_is_stopped(new_cluster):
    with new_cluster(1, keep_pods=True) as cluster:
        client = cluster.client()
        # In an image, Python is the container's first process.
        roll_out(client, deployment(cluster, 1, image=import_python_image(cluster)))
        until("the worker waits", lambda: any(tube["waiting"] for tube in client.json("queue", "list")["tubes"]))
        cluster.kill(cluster.names)
        cluster.start(cluster.names)
        cluster.await_agreement()
        put(client, ["hold"], "--priority", "0", "--ttr", "1h")
        assert until("the worker has the job", lambda: holders(client)) == ["py-0"]
        assert client.json("get", "pod", "py-0")["status"]["containerStatuses"][0]["restartCount"] == 0
        client.run("delete", "deployment", "py")
        until("the job is back", lambda: jobs(client)[0]["state"] == "ready")
        assert [(job["attempts"], "because its worker was stopped" in job["failure"]["reason"]) for job in jobs(client)] == [(0, True)]


def test_a_drain_lets_a_worker_finish_its_job_and_gives_it_no_other(new_cluster):
    with new_cluster(1) as cluster:
        client = cluster.client()
        put(client, [1, 2, 3, "hold", 4])
        roll_out(client, deployment(cluster, 1))
        until("the worker is in the job that lasts", lambda: [job["id"] for job in jobs(client)] == [5, 4])
        with client.running("drain", "drain", "--finish", "n0") as drain:
            until("the drain waits for the worker", lambda: "py-0" in (cluster.directory / "drain.log").read_text())
            (library(cluster) / "go").touch()
            drain.wait(TIMEOUT)
        assert [(job["id"], job["state"], job["attempts"]) for job in jobs(client)] == [(5, "ready", 0)]


def test_a_release_whose_jobs_all_raise_does_not_replace_the_old_workers(new_cluster):
    with new_cluster(1) as cluster:
        client = cluster.client()
        roll_out(client, deployment(cluster, 2))
        put(client, range(1, 6000, 2))
        done = apply(client, deployment(cluster, 2, "bad", minReadySeconds=5, progressDeadlineSeconds=10))
        assert done.returncode != 0 and "the worker raised AssertionError" in done.stderr, done.stderr


@pytest.mark.parametrize("workers", [work_queue, deployment])
def test_no_job_is_lost_in_a_rollout_and_a_nodes_death_and_each_exception_can_be_read(new_cluster, workers):
    with new_cluster(3) as cluster:
        client, numbers = cluster.client(), range(1, 121)
        client.run("queue", "set", "work", "max-attempts=2", "backoff=100ms")
        roll_out(client, workers(cluster, 3))
        put(client, numbers[:60])
        until("the workers are busy", lambda: jobs(client, "done"))
        put(client, ["hold"], "--priority", "0", "--ttr", "10s")
        until("an old worker has the job that lasts", lambda: holders(client))
        roll_out(client, workers(cluster, 3, "2"))

        put(client, numbers[60:])
        put(client, ["hold"] * 2, "--priority", "0", "--ttr", "10s")
        until("each new worker is in a job", lambda: len(set(holders(client))) == 3)
        assert [job["attempts"] for job in jobs(client) if job["priority"] == 0] == [1, 1, 1]
        cluster.kill([client.json("get", "pod", holders(client)[0])["spec"]["nodeName"]], signal.SIGKILL, with_pods=True)
        (library(cluster) / "go").touch()
        until("only buried jobs are left", lambda: {job["state"] for job in jobs(client)} == {"buried"}, seconds=300)

        done = [client.json("queue", "peek", str(job["id"]))["body"] for job in jobs(client, "done")]
        assert set(done) == {"hold", *(str(number) for number in numbers if number % 10)} and done.count("hold") >= 3
        buried = [client.json("queue", "peek", str(job["id"])) for job in jobs(client)]
        assert sorted(int(job["body"]) for job in buried) == list(numbers[9::10])
        for job in buried:
            assert re.search(rf"Traceback.*in handle.*ValueError: no customer {int(job['body'])}\n", job["failure"]["standardError"], re.DOTALL)


@pytest.mark.long
def test_a_worker_still_works_with_a_node_of_the_previous_release(new_cluster, previous_programs):
    program = """
import coterie
queue = coterie.connect().queue("work")
for job in queue.jobs(0):
    try:
        with job:
            1 / int(job.text)
    except ZeroDivisionError:
        pass
queue.put("last")
with queue.reserve(0):
    exit()
"""
    with new_cluster(1, http=True, programs=previous_programs) as cluster:
        client = cluster.client()
        client.run("queue", "set", "work", "backoff=1h")
        put(client, [1, 2, 3, 0, 4, 5])
        variables = {"PYTHONPATH": library(cluster), "COTERIE_URL": f"http://127.0.0.1:{cluster['n0'].http_port}", "COTERIE_KEY_FILE": cluster.key}
        done = subprocess.run([PYTHON, "-c", program], env=variables, capture_output=True, text=True, timeout=TIMEOUT, check=True)
        assert "the exception was not stored with job 4" in done.stderr
        assert [(job["id"], job["state"]) for job in jobs(client)] == [(4, "delayed"), (7, "delayed")]
