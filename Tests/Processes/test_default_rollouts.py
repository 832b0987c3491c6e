"""Releases, helpers and retries are safe with manifests that have none of Coterie's optional fields."""

import json
import re
import time

import pytest
from cluster import is_ready, until
from test_pod_updates import apply, container, long, manifest, roll_out, start_redis, workload
from test_rollouts import SLEEP, ambassador, changes, deployment, follow_advice, having, pattern, pods, with_spec

SHIPPER = container("logs", "coterie", "sidecar", "logs", "--to", "coterie:")
PIPELINES = """
import socket, time
connection = socket.create_connection(("127.0.0.1", 11300))
replies = connection.makefile("rb")
connection.sendall(b"reserve\\r\\n")
for line in replies:
    if line.startswith(b"RESERVED"):
        time.sleep(0.2)
        connection.sendall(b"delete %s\\r\\nreserve\\r\\n" % line.split()[1])
"""


@pytest.fixture
def client(new_cluster):
    with new_cluster(1) as cluster:
        yield cluster.client()


def workers(script, version=1, sidecars=(), **spec):
    return pattern("WorkQueue", container("worker", "sh", "-ec", script, env=[{"name": "V", "value": str(version)}]), sidecars, **spec)


def jobs(client, state=None):
    return [job for job in client.json("queue", "jobs", "web", "--limit=1000")["jobs"] if state in (None, job["state"])]


def beside(thing, *helpers):
    thing["spec"]["template"]["spec"]["containers"] += helpers
    return thing


def test_a_crash_after_five_seconds_replaces_no_pod(client):
    roll_out(client, deployment(*SLEEP, replicas=3))
    old = having(client, "999")
    failure = apply(client, deployment("sh", "-c", "sleep 5; exit 1", replicas=3))
    assert having(client, "999") == old
    follow_advice(client, failure, "deployment")
    assert having(client, "999") == old and set(pods(client)) == set(old)


@pytest.mark.parametrize("seconds", [14, long(30)])
def test_a_later_crash_opens_the_change_again(client, seconds):
    roll_out(client, deployment(*SLEEP, replicas=1))
    apply(client, deployment("sh", "-c", f"sleep {seconds}; exit 1", replicas=1))
    until("the change is in trouble", lambda: changes(client)[0]["verdict"] in ("stalled", "failed"), seconds=150)
    client.run("apply", "-f", "-", stdin=json.dumps(deployment("false", replicas=1)))
    assert client.json("get", "deployment", "web")["status"]["rollout"]["command"][-2:] == ["--to-revision", "1"]
    client.run("rollout", "undo", "deployment/web", "--to-revision", "1")
    client.run("rollout", "status", "deployment/web", "--timeout", "60s", seconds=90)
    assert set(having(client, "999")) == set(pods(client)) == {"web-0"}


def test_a_sound_release_waits_once_and_prints_a_few_lines(client):
    roll_out(client, deployment(*SLEEP, replicas=3))
    began = time.monotonic()
    done = apply(client, deployment("sleep", "998", replicas=3))
    seconds = time.monotonic() - began
    print(f"{seconds:.1f} s\n{done.stderr}")
    assert done.returncode == 0 and seconds >= 10 and len(done.stderr.splitlines()) <= 2 + seconds / 5


def test_a_workers_typo_spares_the_backlog(client):
    roll_out(client, workers("sleep 0.5", workers=3, maxAttempts=1))
    old = having(client, "sleep")
    client.run("queue", "put", "web", "--lines", stdin="job\n" * 300)
    failure = apply(client, workers("python3 -c 'import yamll'", workers=3, maxAttempts=1))
    assert "all jobs of web-3 fail" in failure.stderr and having(client, "sleep") == old, failure.stderr
    follow_advice(client, failure, "workqueue")
    print(len(jobs(client, "buried")), "jobs are buried")
    assert len(jobs(client, "buried")) <= 10


def test_bad_input_does_not_let_a_broken_worker_bury_the_backlog(client):
    roll_out(client, workers("sleep 0.3; [ `cat` != bad ] || exit 65", workers=2))
    client.run("queue", "put", "web", "--lines", stdin=("bad\n" * 4 + "job\n" * 5) * 200)
    old = having(client, "sleep")
    done = apply(client, workers("exit 65", workers=2), seconds=25)
    assert done.returncode != 0 and having(client, "sleep") == old, done.stderr
    assert client.json("queue", "stats", "web")["current-jobs-ready"] > 1400


def test_a_broken_worker_does_not_pass_for_want_of_its_turn(client):
    roll_out(client, workers("true", workers=3))
    old = having(client, '"true"')
    client.run("apply", "-f", "-", stdin=json.dumps(workers("exit 1", workers=3)))
    for _ in range(7):
        time.sleep(4)
        client.run("queue", "put", "web", stdin="job")
    assert having(client, '"true"') == old


@pytest.mark.parametrize("field", [{}, long({"minReadySeconds": 10})])
def test_bad_input_fails_no_sound_release(client, field):
    script = "[ `cat` != bad ] || exit 65"
    roll_out(client, workers(script, **field))
    client.run("apply", "-f", "-", stdin=json.dumps(workers(script, 2, **field)))
    until("the new worker runs", lambda: is_ready(pods(client).get("web-1") or {"status": {"conditions": []}}))
    client.run("queue", "put", "web", "--lines", stdin="bad\n" * 50)
    client.run("rollout", "status", "workqueue/web", "--timeout", "90s", seconds=120)
    assert [(job["state"], job["attempts"]) for job in jobs(client)] == [("buried", 1)] * 50


@pytest.mark.parametrize("field", [{}, long({"minReadySeconds": 10})])
def test_an_outage_of_its_redis_fails_no_sound_release(new_cluster, field):
    def release(version):
        return workers("redis-cli incr jobs | grep -q '^[0-9]' || exit 75", version, [ambassador(retries=0)], workers=2, **field)

    with new_cluster(1) as cluster:
        client = start_redis(cluster)
        roll_out(client, release(1))
        client.run("scale", "deployment/db", "--replicas", "0")
        until("Redis is gone", lambda: not client.json("get", "pods", "-l", "app=db")["items"])
        client.run("queue", "put", "web", "--lines", stdin="job\n" * 30)
        roll_out(client, release(2))
        assert len(jobs(client)) == 30


def test_a_shared_config_map_is_restored_by_the_printed_command(client):
    def settings(mode):
        return manifest("ConfigMap", "site", data={"MODE": mode})

    application = container("app", *SLEEP, envFrom=[{"configMapRef": {"name": "site"}}])
    roll_out(client, settings("good"), *(workload("Deployment", name, 1, application) for name in ("web", "api")))
    client.run("apply", "-f", "-", stdin=json.dumps(settings("bad")))
    refusal = client.attempt("rollout", "undo", "deployment/web")
    assert refusal.returncode != 0 and "Deployment api uses it too" in refusal.stderr, refusal
    client.run(*re.search("`coterie (.*?)`", refusal.stderr)[1].split())
    for name in ("web", "api"):
        client.run("rollout", "status", f"deployment/{name}", "--timeout", "60s", seconds=90)
        assert client.run("exec", f"{name}-0", "--", "printenv", "MODE") == "good\n"


def test_a_drain_moves_old_pods_of_a_stalled_rollout(new_cluster):
    with new_cluster(3) as cluster:
        client = cluster.client()
        roll_out(client, deployment(*SLEEP, replicas=3))
        client.run("apply", "-f", "-", stdin=json.dumps(deployment("false", replicas=3)))
        until("the rollout stalls", lambda: changes(client)[0]["verdict"] != "progressing")
        node = pods(client)["web-0"]["spec"]["nodeName"]
        client.run("drain", "--finish", node, seconds=120)
        until("the old pods run", lambda: all(is_ready(pods(client)[f"web-{number}"]) for number in range(3)))
        assert set(having(client, "999")) == {"web-0", "web-1", "web-2"} and pods(client)["web-0"]["spec"]["nodeName"] != node


@pytest.mark.parametrize(("sidecars", "seconds"), [((), 0), ((SHIPPER,), 0), long((), 300)], ids=["whole", "in place", "five minutes"])
def test_an_old_worker_finishes_its_job_while_a_new_one_works(client, sidecars, seconds):
    script = "[ `cat` = quick ] || until [ -e /data/end ]; do sleep 0.1; done; echo $V $COTERIE_ATTEMPT >$WORK_RESULT_FILE"
    roll_out(client, workers(script, 1, sidecars))
    job = client.run("queue", "put", "web", "--keep-result", stdin="slow").strip()
    until("the job runs", lambda: jobs(client, "reserved"))
    client.run("apply", "-f", "-", stdin=json.dumps(workers(script, 2, sidecars, minReadySeconds=0)))
    until("the wait names the job", lambda: f"(job {job}), unless you cut them with `coterie delete pod web-0`" in client.run("describe", "workqueue", "web"))
    # Longer than the 20 s for which a worker that is stopped waits.
    end = time.monotonic() + max(seconds, 23)
    while time.monotonic() < end:
        assert client.run("queue", "put", "web", "--wait", "30s", stdin="quick") == "2 1\n"
        time.sleep(2)
    client.run("exec", "web-0", "-c", "worker", "--", "touch", "/data/end")
    assert client.run("queue", "result", job, "--wait", "30s") == "1 1\n"
    client.run("rollout", "status", "workqueue/web", "--timeout", "60s", seconds=90)


def test_an_old_worker_that_pipelines_its_reserves_gets_no_more_jobs(client):
    def release(version):
        application = container("app", "/usr/bin/python3", "-c", PIPELINES, str(version))
        thing = beside(workload("Deployment", "web", 1, application), container("queue", "coterie", "ambassador", "queue"))
        thing["spec"]["template"]["metadata"]["annotations"] = {"coterie.internal/allow": "queue:default:work"}
        return with_spec(thing, minReadySeconds=0)

    client.run("queue", "put", "default", "--lines", stdin="job\n" * 5000)
    roll_out(client, release(1))
    roll_out(client, release(2))
    assert client.json("queue", "stats", "default")["current-jobs-ready"] > 0


def test_a_grace_period_cuts_a_job_and_leaves_a_record(client):
    def release(version):
        thing = workers("sleep 999", version, minReadySeconds=0)
        thing["spec"]["template"]["spec"]["terminationGracePeriodSeconds"] = 6
        return thing

    roll_out(client, release(1))
    client.run("queue", "put", "web", stdin="slow")
    until("the job runs", lambda: jobs(client, "reserved"))
    client.run("queue", "pause", "web", "10m")
    roll_out(client, release(2))
    assert [(job["attempts"], "because its worker was stopped" in job["failure"]["reason"]) for job in jobs(client)] == [(0, True)]


def test_helpers_among_the_containers_outlive_the_application(new_cluster):
    script = "bye() { for n in 1 2 3; do sleep 1; echo closing `redis-cli incr n`; done; exit; }; trap bye TERM; echo up; sleep 999 & wait"
    with new_cluster(1) as cluster:
        client = start_redis(cluster)
        roll_out(client, beside(deployment("bash", "-c", script, replicas=1), SHIPPER, ambassador()))
        until("the application runs", lambda: client.run("logs", "web-0", "-c", "app"))
        client.run("delete", "deployment", "web")
        until("the pod is gone", lambda: not pods(client))
        assert re.findall("closing (.*)", client.run("logs", "--stored", "web-0")) == ["1", "2", "3"]


def test_a_job_with_a_helper_among_its_containers_completes_also_on_kubernetes(client):
    template = {"spec": {"restartPolicy": "Never", "containers": [SHIPPER, container("app", "echo", "done")], "volumes": [{"name": "data", "emptyDir": {}}]}}
    text = json.dumps({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "once"}, "spec": {"template": template}})
    client.run("apply", "-f", "-", stdin=text)
    client.run("wait", "job/once", "--for", "condition=Complete", "--timeout", "60s", seconds=90)
    assert "done" in client.run("logs", "--stored", "once-0")
    converted = client.run("expand", "--for", "kubernetes", "-f", "-", stdin=text)
    assert re.search(r"initContainers:\s+- name: logs\s+image: \S+\s+restartPolicy: Always", converted), converted
    assert converted.count("name: logs") == 1


@pytest.mark.parametrize(("flags", "seconds"), [((), 600), (("--backoff=1h",), 3600)])
def test_the_queues_backoff_applies_unless_the_worker_has_its_own(client, flags, seconds):
    client.run("queue", "set", "web", "backoff=10m")
    client.run("queue", "put", "web", stdin="x")
    with client.running("worker", "work", "web", *flags, "--", "exit 1"):
        job = until("the job has failed", lambda: jobs(client, "delayed"))[0]
    assert seconds - 60 < job["leftMilliseconds"] / 1000 <= seconds


def test_a_kick_takes_delayed_jobs_only_when_asked(client):
    def states():
        counts = client.json("queue", "stats", "web")
        return [counts[f"current-jobs-{state}"] for state in ("ready", "delayed", "buried")]

    client.run("queue", "put", "web", "--lines", stdin="bad\n" * 4)
    client.run("work", "web", "--until-empty", "--", "exit 65")
    delayed = client.run("queue", "put", "web", "--lines", "--delay=24h", stdin="later\n" * 2500).split()
    assert client.run("queue", "kick", "web", "--id", "3") == "kicked 1\n" and jobs(client, "ready")[0]["id"] == 3
    assert [client.run("queue", "kick", "web", *count) for count in (["1"], [], ["100"])] == ["kicked 1\n", "kicked 2\n", "kicked 0\n"]
    assert "is not buried" in client.attempt("queue", "kick", "web", "--id", delayed[0]).stderr and states() == [4, 2500, 0]
    assert f"kicked only {delayed[0]}\n" in client.attempt("queue", "kick", "web", "--delayed", "--id", delayed[0], "--id", "9999").stderr
    assert client.run("queue", "kick", "web", "--delayed") == "kicked 2499\n" and states() == [2504, 0, 0]


def test_a_buried_job_swallows_no_put(new_cluster):
    with new_cluster(1) as cluster:
        client = cluster.client()

        def put():
            return client.run("queue", "put", "web", "--dedupe-key=customer-17", stdin="x")

        first = put()
        client.run("work", "web", "--until-empty", "--", "exit 65")
        second = put()
        cluster.kill(cluster.names)
        cluster.start(cluster.names)
        client.run("queue", "cancel", first.strip())
        assert first != second == put() and [job["state"] for job in jobs(client)] == ["ready"]
