"""A job's standard error and the values of its variables are only for those who may read its results."""

import json
import subprocess
import sys
from urllib.request import Request, urlopen

import pytest
from cluster import REPOSITORY, TIMEOUT, Client, until

#: Commands get this word from a variable, because every reader sees the commands themselves.
WORD = "sesame"
FAILING = "echo $WORD >&2; exit 65"


def holder(cluster, name, *rights):
    cluster.client().run("credential", "create", *rights, f"--file={name}.key")
    client = Client(cluster.programs, cluster.directory, cluster.nodes[0].address)
    client.environment["COTERIE_KEY_FILE"] = str(cluster.directory / f"{name}.key")
    return client


def get(cluster, path, client=None):
    headers = {}
    if client:
        with open(client.environment["COTERIE_KEY_FILE"]) as key:
            headers["Authorization"] = f"Bearer {key.read().strip()}"
    with urlopen(Request(f"http://127.0.0.1:{cluster.nodes[0].http_port}/v1/{path}", headers=headers), timeout=TIMEOUT) as answer:
        return answer.read().decode()


def said(client, *words):
    done = client.attempt(*words)
    return done.stdout + done.stderr


def submit(client, name, *flags):
    client.run("scatter", "--detach", "--name", name, "--env", f"WORD={WORD}", *flags)


def ended(client, name):
    client.attempt("gather", "wait", name)
    return client.json("gather", "show", name)


def test_only_the_owner_and_pods_see_standard_error(new_cluster):
    with new_cluster(1, http=True) as cluster:
        ann, bob = (holder(cluster, name, "--role=runner") for name in ("ann", "bob"))
        operator = holder(cluster, "operator", "--role=operator")
        submit(ann, "shard", "--grid", "n=1,2", "--min-success", "0.5", "--leaf", f"[ $n = 1 ] || {{ {FAILING}; }}")
        submit(ann, "setup", "--index", "1", "--setup", FAILING, "--leaf", "true")
        submit(ann, "merge", "--index", "1", "--leaf", "true", "--merge", "echo $WORD >&2; exit 127")
        submit(ann, "stream", "--index", "1", "--stream-leaf", "--leaf", "read request; printf 'answer\\n%s\\n' $WORD; sleep 600")
        # These three have the word only from earlier stages.
        ann.run("scatter", "--detach", "--name", "each", "--each", "shard", "--leaf", "true")
        ann.run("scatter", "--detach", "--name", "blocked", "--from", "each", "--lines", "1", "--leaf", "cat")
        ann.run("scatter", "--detach", "--name", "after", "--after", "setup", "--index", "1", "--leaf", "true")
        names = ["shard", "setup", "merge", "stream", "each", "blocked", "after"]
        for name in names:
            ended(ann, name)
        for name in names:
            for allowed in (ann, operator):
                assert WORD in said(allowed, "gather", "show", name), name
            for words in (["show"], ["show", "--json"], ["logs"], ["wait"], ["shards"]):
                assert WORD not in said(bob, "gather", *words, name), (name, words)
            for path in ("", "/history", "/timings"):
                assert WORD not in get(cluster, f"gathers/{name}{path}", bob), (name, path)
        for words in (["gather", "list", "--json"], ["events", "--json"], ["status"], ["status", "--json"]):
            assert WORD in said(ann, *words) and WORD in said(operator, *words), words
            assert WORD not in bob.run(*words), words
        until("the attempts are recorded", lambda: WORD in get(cluster, "gathers/shard/attempts", ann))
        until("so is the inherited failure", lambda: WORD in get(cluster, "gathers/each/attempts", ann))
        for path in ("gathers", "gathers/shard", "gathers/shard/attempts", "gathers/each/attempts", "problems"):
            assert WORD in get(cluster, path, ann) and WORD in get(cluster, path), path
            assert WORD not in get(cluster, path, bob), path

        # A reader still learns what has failed, and that something is left out.
        shown = bob.json("gather", "show", "shard")
        assert [(item["error"], item["stderr"]) for item in shown["failures"]] == [("exit code 65", "")] and shown["stderrWithheld"]
        assert "exit code 65" in get(cluster, "gathers/shard/attempts", bob)
        assert "only for the job's owner" in said(bob, "gather", "logs", "shard")

        # Taking the name of a deleted job gives nothing of it.
        ann.run("gather", "delete", "blocked", "each", "shard")
        until("the name is free", lambda: bob.attempt("scatter", "--name", "shard", "--index", "1", "--leaf", "true").returncode == 0)
        until("the new job has a record", lambda: json.loads(get(cluster, "gathers/shard/attempts", bob))["attempts"])
        assert WORD not in get(cluster, "gathers/shard/attempts", bob) + bob.run("events", "--json")


def test_watchers_of_one_job_get_their_own_documents(new_cluster):
    with new_cluster(1, "--http-users", "local", http=True) as cluster:
        owner, reader = holder(cluster, "owner", "--role=runner"), holder(cluster, "reader", "--role=reader")
        submit(owner, "j", "--index", "1", "--retries", "0", "--leaf", "echo $WORD >&2; until [ -e /tmp/go ]; do sleep 0.1; done; exit 1")
        with owner.running("owner", "gather", "wait", "j") as own, reader.running("reader", "gather", "wait", "j") as other:
            until("the shard has written", lambda: WORD in get(cluster, "gathers/j/stderr", owner))
            # This console serves other users too, so a request without a token is a reader's.
            for client in (reader, None):
                answer = json.loads(get(cluster, "gathers/j/stderr", client))
                assert [shard["stderr"] for shard in answer["shards"]] == [""] and answer["stderrWithheld"]
            cluster.client().run("exec", "gather-j-leaf-0", "--", "touch", "/tmp/go")
            assert own.wait(TIMEOUT) == other.wait(TIMEOUT) != 0
        assert WORD in (cluster.directory / "owner.log").read_text()
        text = (cluster.directory / "reader.log").read_text()
        assert "exit code 1" in text and WORD not in text + get(cluster, "gathers/j")


def stored_text(cluster):
    """The journals of all nodes, and a snapshot."""
    snapshot = cluster.directory / "now.snap"
    snapshot.unlink(missing_ok=True)
    cluster.client().run("snapshot", "save", str(snapshot))
    journals = [path for node in cluster.nodes for path in node.data.rglob("segment-*")]
    assert journals
    return b"".join(path.read_bytes() for path in [snapshot, *journals])


def manifest(name, **spec):
    return json.dumps({"apiVersion": "coterie.internal/v1alpha1", "kind": "ScatterGather", "metadata": {"name": name}, "spec": spec})


#: Results are stored too, so commands print a value in capitals.
SHOUT = 'echo "$WORD" | tr a-z A-Z'


def test_variables_are_sealed_from_every_client(new_cluster):
    with new_cluster(1, http=True) as cluster:
        client = cluster.client()
        for value in (f"{WORD} $(x) é\nz", "", "coterie-sealed:AAAA"):
            assert client.run("scatter", "--index", "1", "--env", f"WORD={value}", "--leaf", 'printf %s "$WORD" | base64 -w0') == \
                subprocess.check_output(["base64", "-w0"], input=value, text=True, timeout=TIMEOUT)
        program = f"import coterie; print(coterie.connect().submit({SHOUT!r}, index=1, env={{'WORD': '{WORD}1'}}).result(), end='')"
        environment = {"PYTHONPATH": str(REPOSITORY / "clients/python/src"), "COTERIE_KEY_FILE": str(cluster.key),
                       "COTERIE_URL": f"http://127.0.0.1:{cluster.nodes[0].http_port}"}
        assert subprocess.check_output([sys.executable, "-c", program], env=environment, text=True, timeout=TIMEOUT) == "SESAME1\n"

        applied = manifest("applied", index=1, leaf=SHOUT, env={"WORD": f"{WORD}2"})
        client.run("apply", "-f", "-", stdin=applied)
        assert client.run("gather", "result", "applied") == "SESAME2\n"
        assert "unchanged" in client.run("apply", "-f", "-", stdin=applied)
        assert "other commands or options" in client.attempt("apply", "-f", "-", stdin=applied.replace(f"{WORD}2", f"{WORD}3")).stderr

        client.run("scatter", "--name", "mended", "--index", "1", "--env", f"WORD={WORD}4", "--leaf", f'[ "$FIX" ] || exit 65; {SHOUT}', code=1)
        assert client.run("gather", "retry", "mended", "--env", f"FIX={WORD}5") == "SESAME4\n"
        assert WORD.encode() not in stored_text(cluster)

        refused = client.attempt("scatter", "--index", "1", "--env", "WORD=" + "x" * 120_000, "--leaf", "true")
        assert refused.returncode != 0 and "ship it as a file" in refused.stderr
        assert client.run("scatter", "--index", "1", "--env", "WORD=" + "x" * (95 << 10), "--leaf", "echo ${#WORD}") == "97280\n"


def cached(client, name, value):
    """The job's output, which differs with each run, and the number of reused results."""
    output = client.run("scatter", "--no-strict", "--cache", "--name", name, "--index", "1", "--env", f"WORD={value}", "--leaf", f"{SHOUT}; date +%N")
    assert output.startswith(value.upper() + "\n")
    return output, client.json("gather", "show", name)["reused"]


def test_cached_results_survive_the_first_sealing_and_a_new_key(new_cluster):
    cluster = new_cluster(1)
    cluster.nodes[0].environment["COTERIE_FEATURE_LEVEL"] = "7"
    with cluster:
        client = cluster.nodes[0].client
        first, _ = cached(client, "plain", WORD)
        submit(client, "stored", "--index", "2", "--leaf", f'[ $COTERIE_SHARD = 0 ] || [ $COTERIE_ATTEMPT != 1 ] || exit 1; {SHOUT}', "--retries", "0")
        assert ended(client, "stored")["state"] == "failed"
        assert WORD.encode() in stored_text(cluster)
        cluster.kill(["n0"], with_pods=True)
        cluster.nodes[0].environment.clear()
        cluster.start(["n0"])
        assert cluster.await_level() >= 8

        assert cached(client, "sealed", WORD) == (first, 1)
        retried = client.attempt("gather", "retry", "stored", "--retries", "1", "--env", f"WORD={WORD}")
        assert (retried.stdout, "earlier variables" in retried.stderr) == ("SESAME\n" * 2, False), retried
        assert cached(client, "other", "other")[1] == 0
        assert client.json("gather", "show", "other")["cacheDifference"].count("the variable WORD") == 1

        client.run("key", "rotate")
        cluster.key.write_bytes((cluster.nodes[0].data / "keys/cluster.key").read_bytes())
        worker = cluster.add("--worker", "--tag", "kind=worker")
        assert cached(worker.client, "rotated", WORD) == (first, 1)
        assert worker.client.run("scatter", "--index", "1", "--on", "kind=worker", "--env", f"WORD={WORD}", "--leaf", SHOUT) == "SESAME\n"


@pytest.mark.parametrize("keeps_key", [True, False])
def test_a_restored_job_has_its_variables_or_says_why_not(new_cluster, keeps_key):
    with new_cluster(1) as cluster:
        node = cluster.nodes[0]
        submit(node.client, "j", "--index", "1", "--on", "none=such", "--leaf", SHOUT)
        node.client.run("snapshot", "save", "backup.snap")
        cluster.kill(["n0"], with_pods=True)
        if not keeps_key:
            cluster.key.unlink()
            node.client.run("keygen", str(cluster.key))
        node.data = cluster.directory / "restored"
        node.socket = f"unix:{node.data}/agent.sock"
        node.client.run("snapshot", "restore", "backup.snap", "--data", str(node.data))
        node.flags += ["--tag", "none=such"]
        cluster.start(["n0"])
        if keeps_key:
            assert node.client.run("gather", "result", "j") == "SESAME\n"
        else:
            assert "the variable WORD was sealed with the key of another cluster" in ended(node.client, "j")["failures"][0]["error"]
            assert node.client.run("gather", "retry", "j", "--env", "WORD=again") == "AGAIN\n"


def test_a_standing_services_variables_are_in_a_secret(new_cluster):
    def settings(value):
        return json.dumps({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "settings"}, "data": {"MODE": value}})

    def service(value):
        leaf = {"name": "leaf", "image": "localhost/host", "envFrom": [{"configMapRef": {"name": "settings"}}]}
        return manifest("bank", service={"roots": 1}, index=1, parallel=1, env={"WORD": value}, template={"spec": {"containers": [leaf]}},
                        leaf='while read q; do echo "$MODE $WORD" | tr a-z A-Z; done')

    with new_cluster(1) as cluster:
        client = cluster.client()

        def await_answer(text):
            until(f"the service answers {text}", lambda: client.attempt("scatter", "--to", "bank", stdin="q\n").stdout == text + "\n")

        client.run("apply", "-f", "-", stdin=settings("a"))
        client.run("apply", "-f", "-", stdin=service(f"{WORD} $(MODE)"))
        await_answer("A SESAME $(MODE)")
        assert {line.split()[1] for line in client.run("apply", "-f", "-", stdin=service(f"{WORD} $(MODE)")).splitlines()} == {"unchanged"}
        client.run("apply", "-f", "-", stdin=settings("b"))
        client.run("apply", "-f", "-", stdin=service(f"{WORD}2"))
        await_answer("B SESAME2")
        for kind in ("pods", "statefulsets", "deployments", "secrets"):
            assert WORD not in client.run("get", kind, "-o", "json"), kind
        assert WORD.encode() not in stored_text(cluster)

        # The printed pods need no Secret.
        expanded = client.run("expand", "-f", "-", stdin=settings("a") + "\n---\n" + service(WORD))
        assert WORD in expanded and "secret" not in expanded.lower()
        client.run("delete", "scattergather", "bank")
        assert client.json("get", "secrets")["items"] == []


def test_the_log_of_a_pod_that_submits_jobs_needs_pods(new_cluster):
    def run(name, script, **metadata):
        container = {"name": "main", "image": "localhost/host", "command": ["sh", "-c", script]}
        template = {"metadata": {"labels": {"kind": "test"}, **metadata}, "spec": {"restartPolicy": "Never", "containers": [container]}}
        owner.run("apply", "-f", "-", stdin=json.dumps({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name},
                                                        "spec": {"backoffLimit": 0, "template": template}}))

    with new_cluster(1, http=True) as cluster:
        owner, runner, operator = cluster.client(), holder(cluster, "ann", "--role=runner"), holder(cluster, "bob", "--role=operator")
        run("plain", "echo public; exit 1")
        run("submit", "coterie scatter --index 1 --leaf 'echo $((6 * 7))th'; exit 1", annotations={"coterie.internal/allow": "jobs"})
        until("both logs are stored", lambda: all(word in get(cluster, "logs", operator) for word in ("42th", "public")))
        for query in ("logs", "logs?selector=kind%3Dtest"):
            assert [word in get(cluster, query, runner) for word in ("42th", "public")] == [False, True]
        assert "42th" in operator.run("logs", "job/submit")
        assert "42th" not in said(runner, "logs", "job/submit") + said(runner, "logs", "submit-0")
        assert runner.run("logs", "job/plain") == "[plain-0/main] public\n"
