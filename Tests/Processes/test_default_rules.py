"""Jobs are strict unless they say otherwise, in every client. Work from before feature level 8 keeps its rules."""

import json
import subprocess
import sys
import urllib.request

import pytest
import releases
from cluster import REPOSITORY, TIMEOUT, Client, is_ready, until

#: Only a strict job fails for it.
HIDDEN = "false | cat; echo done"
DRAW = "od -An -N8 -tu8 /dev/urandom"
SET_UP = ["scatter", "--index", "1", "--cache-setup", "--setup", f"{DRAW} > drawn", "--leaf", "cat drawn"]
OLD_CLUSTER = "the job is not strict, because the cluster is below feature level 8"


def manifest(kind, name, **spec):
    return json.dumps({"apiVersion": "coterie.internal/v1alpha1", "kind": kind, "metadata": {"name": name}, "spec": spec})


def job_manifest(name, **more):
    return manifest("ScatterGather", name, leaf=HIDDEN, index=1, retries=0, **more)


def apply(client, text):
    return client.run("apply", "-f", "-", stdin=text)


def succeeds(client, name):
    """Waits for a job of HIDDEN."""
    done = client.attempt("gather", "result", name)
    assert ("strict" in client.json("gather", "show", name)["options"]) == (done.returncode != 0), done
    return done.returncode == 0 and done.stdout == "done\n"


def token_of(cluster):
    return cluster.client().json("credential", "create", "--role", "operator")["key"]


def python(cluster, script, sources=REPOSITORY):
    connect = f"import coterie\ncluster = coterie.connect('http://127.0.0.1:{cluster.nodes[0].http_port}', token='{token_of(cluster)}')\n"
    home = cluster.directory / "python"
    home.mkdir(exist_ok=True)
    (home / "main.py").write_text(connect + script)
    return subprocess.run([sys.executable, "main.py"], cwd=home, env={"PYTHONPATH": f"{sources}/clients/python/src", "HOME": str(cluster.directory)},
                          capture_output=True, text=True, timeout=5 * TIMEOUT, check=False)


def doubtful_project(cluster):
    """Its link leads out of it, and is left out."""
    project = cluster.directory / "project"
    project.mkdir()
    (project / "data").symlink_to("/usr")
    (project / "file").touch()
    return str(project)


def test_the_command_line_and_manifests_are_strict_by_default(new_cluster):
    with new_cluster(1) as cluster:
        client, project = cluster.client(), doubtful_project(cluster)
        for name, flags, fields in (("unset", [], {}), ("on", ["--strict"], {"strict": True}), ("off", ["--no-strict"], {"strict": False})):
            client.run("scatter", "--detach", "--name", name, "--index", "1", "--retries", "0", "--leaf", HIDDEN, *flags)
            apply(client, job_manifest(f"applied-{name}", **fields))
            assert succeeds(client, name) == succeeds(client, f"applied-{name}") == (name == "off")
            assert "unchanged" in apply(client, job_manifest(f"applied-{name}", **fields))
        assert "other commands or options" in client.attempt("apply", "-f", "-", stdin=job_manifest("applied-off")).stderr

        words = ["scatter", "--index", "1", "--workdir", project, "--leaf", "ls"]
        refused, warned = client.attempt(*words), client.attempt(*words, "--no-strict")
        assert refused.returncode == 2 and "data" in refused.stderr and not refused.stdout
        assert (warned.returncode, warned.stdout) == (0, "file\n") and "data" in warned.stderr


def test_a_cached_setup_is_reused_under_the_same_rules(new_cluster):
    with new_cluster(1) as cluster:
        strict, lenient, *again = (cluster.client().run(*SET_UP, *flags) for flags in ([], ["--no-strict"]) * 2)
        assert strict != lenient and again == [strict, lenient]


def test_http_and_python_are_strict_by_default(new_cluster):
    with new_cluster(1, http=True) as cluster:
        client, project = cluster.client(), doubtful_project(cluster)
        headers = {"Authorization": f"Bearer {token_of(cluster)}", "Content-Type": "application/json"}
        for name, fields in (("unset", {}), ("on", {"strict": True}), ("off", {"strict": False})):
            body = json.dumps({"name": name, "leaf": HIDDEN, "retries": 0, **fields}).encode()
            request = urllib.request.Request(f"http://127.0.0.1:{cluster.nodes[0].http_port}/v1/gathers", body, headers)
            urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=TIMEOUT).close()
            assert succeeds(client, name) == (name == "off")

        done = python(cluster, f"cluster.submit({HIDDEN!r}, name='python-unset', retries=0)\n"
                               f"cluster.submit({HIDDEN!r}, name='python-off', strict=False, workdir={project!r})\n"
                               f"cluster.submit('true', workdir={project!r})\n")
        assert "CoterieError" in done.stderr and "data" in done.stderr.splitlines()[-1], done
        assert not succeeds(client, "python-unset") and succeeds(client, "python-off")
        assert_pools_are_lenient(cluster)


def assert_pools_are_lenient(cluster, sources=REPOSITORY):
    done = python(cluster, "print(*cluster.map(abs, [-1], name='mapped').values())\n"
                           "with coterie.Executor(max_workers=1, cluster=cluster) as pool:\n"
                           "    print(pool.submit(abs, -2).result())\n"
                           "    jobs = cluster._transport.call('GET', '/v1/gathers')['gathers']\n"
                           "    print({'strict' in job['options'] for job in jobs if '.coterie/worker' in job['leaf']})\n", sources)
    assert done.stdout == "1\n2\n{False}\n", done


def test_expanded_objects_keep_the_option(programs, tmp_path):
    client = Client(programs, tmp_path)
    service = {"leaf": "cat", "index": 1, "tagged": True, "service": {}}
    kinds = [("ScatterGather", {"leaf": "true", "index": 1}, 1), ("ScatterGather", service, 2),
             ("WorkQueue", {"image": "localhost/host", "command": ["true"]}, 1)]
    for kind, spec, least in kinds:
        for target in ([], ["--for=kubernetes", "--without-secrets"]):
            unset, off = (client.run("expand", *target, "-f", "-", stdin=manifest(kind, "one", **spec, **more)) for more in ({}, {"strict": False}))
            assert "strict" not in unset.replace("restricted", "") and off.count("--no-strict") >= least, (kind, target)


def test_a_mistake_is_reported_without_a_cluster(programs, tmp_path):
    done = Client(programs, tmp_path).attempt("scatter", "--leaf", "cat", "--input", "absent")
    assert "cannot read absent" in done.stderr


def upgrade_held(cluster, programs):
    cluster.client().run("upgrade", "hold")
    node = cluster.nodes[0]
    cluster.kill([node.name], with_pods=False)
    node.programs = cluster.programs = programs
    cluster.start([node.name])
    cluster.await_agreement()
    return cluster.client()


def finish_upgrade(cluster):
    cluster.client().run("upgrade", "finish")
    assert cluster.await_level() == 8


@pytest.mark.long
@pytest.mark.deadline(releases.BUILD_TIMEOUT)
def test_jobs_from_before_level_8_keep_their_rules(new_cluster, programs, previous_programs):
    with new_cluster(1, programs=previous_programs, http=True, keep_pods=True) as cluster:
        old, project = cluster.client(), doubtful_project(cluster)
        # A stage whose reader has left fails only under pipefail.
        for name, flags in (("pipefail", ["--strict"]), ("lenient", [])):
            assert old.attempt("scatter", "--name", name, "--index", "1", "--retries", "0", "--leaf", "exit 1", *flags).returncode
        apply(old, job_manifest("applied"))
        cached = ["scatter", "--index", "1", "--cache", "--leaf", DRAW]
        stored = [old.run(*cached), old.run(*cached, "--strict"), old.run(*SET_UP)]

        new = upgrade_held(cluster, programs)
        done = new.attempt("scatter", "--name", "held", "--index", "1", "--workdir", project, "--leaf", HIDDEN)
        assert done.stderr.count(OLD_CLUSTER) == 1 and succeeds(new, "held"), done
        # A strict job refuses an option that has no effect.
        assert new.run("scatter", "--files", "project/file", "--decompress", "--leaf", "echo ran") == "ran\n"
        assert OLD_CLUSTER in new.attempt("apply", "-f", "-", stdin=job_manifest("applied-held")).stderr and succeeds(new, "applied-held")
        done = python(cluster, f"cluster.submit({HIDDEN!r}, name='python-held', workdir={project!r})")
        assert done.returncode == 0 and done.stderr.count(OLD_CLUSTER) == 1 and succeeds(new, "python-held"), done
        apply(new, new.run("expand", "-f", "-", stdin=job_manifest("by-hand")))
        until("the root submits its job", lambda: new.ask("gather", "show", "by-hand"))
        assert succeeds(new, "by-hand")
        drawn = [(words, new.run(*words), new.run(*words, "--strict")) for words in (cached, SET_UP)]
        assert [drawn[0][1], drawn[0][2], drawn[1][1]] == stored

        finish_upgrade(cluster)
        assert all("unchanged" in apply(new, job_manifest(name)) for name in ("applied", "applied-held"))
        assert new.run("gather", "retry", "lenient", "--leaf", HIDDEN) == "done\n"
        assert new.attempt("gather", "retry", "pipefail", "--leaf", "yes | head -1").returncode
        for words, lenient, strict in drawn:
            assert new.run(*words, "--no-strict") == lenient
            assert new.run(*words) == new.run(*words, "--strict") not in (lenient, strict)
        assert_pools_are_lenient(cluster, releases.export())
        assert new.run("scatter", "--index", "1", "--leaf", "yes | head -1") == "y\n"


@pytest.mark.long
@pytest.mark.deadline(releases.BUILD_TIMEOUT)
def test_a_stored_work_queue_keeps_its_rules_until_it_is_changed(new_cluster, programs, previous_programs):
    def queue(version):
        return manifest("WorkQueue", "work", image="localhost/host", command=["(exit 65) | cat"], env=[{"name": "VERSION", "value": version}])

    def uid():
        pod = client.ask("get", "pod", "work-0")
        return pod and is_ready(pod) and pod["metadata"]["uid"]

    def is_strict():
        """A strict worker buries the job."""
        def counts():
            return client.ask("queue", "stats", "work") or {}

        before = counts().get("current-jobs-buried", 0)
        client.run("queue", "put", "work", stdin="job")
        until("the job ends", lambda: (now := counts()).get("current-jobs-ready") == now.get("current-jobs-reserved") == 0)
        return counts()["current-jobs-buried"] > before

    def replace(*words, stdin=""):
        before = uid()
        client.run(*words, stdin=stdin)
        until("the worker is replaced", lambda: uid() not in (before, None, False) and len(client.json("get", "pods")["items"]) == 1)

    with new_cluster(1, programs=previous_programs, keep_pods=True) as cluster:
        client = cluster.client()
        apply(client, queue("1"))
        first = until("the worker runs", uid)
        client = upgrade_held(cluster, programs)
        finish_upgrade(cluster)
        assert "unchanged" in apply(client, queue("1"))
        assert not is_strict() and uid() == first
        replace("delete", "pod", "work-0")
        assert not is_strict()
        assert client.run("exec", "work-0", "--", "printenv", "COTERIE_LENIENT") == "1\n"
        replace("apply", "-f", "-", stdin=queue("2"))
        assert client.attempt("exec", "work-0", "--", "printenv", "COTERIE_LENIENT").returncode == 1
        assert is_strict()
        replace("rollout", "undo", "workqueue/work")
        assert not is_strict()
        assert client.run("exec", "work-0", "--", "printenv", "COTERIE_LENIENT") == "1\n"
