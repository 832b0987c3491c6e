"""Fills a one-node cluster with every kind of replicated state.

`add_level_N` adds what came with that feature level, and so is in the fixtures from that level on.
"""

import contextlib
import signal
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import image_archive
from cluster import RELEASES, TIMEOUT, Client, Cluster, Node, is_ready, isolate, isolate_mounts, until

write_image: Callable[..., None] = image_archive.write

#: Shell text that gives another number in each run, so that equal results prove a reuse.
RANDOM_NUMBER: str = "$(od -An -N8 -tu8 /dev/urandom)"
#: Stands in for ssh: it has no configuration to print, and runs its last argument here.
LOCAL_SSH = '#!/bin/bash\n[ "$1" = -G ] || exec sh -c "${!#}"\n'


@contextlib.contextmanager
def populated_node(programs: Path, directory: Path, *, http: bool = False) -> Iterator[Node]:
    with Cluster(programs, 1, keep_pods=True, http=http, directory=directory) as cluster:
        [node] = cluster.nodes
        client = node.client
        cluster.await_level()
        add_removed_node(cluster)
        add_jobs(client)
        add_level_2(client)
        add_level_3(client)
        add_level_4(client)
        add_level_5(client)
        add_level_6(client)
        add_level_7(client)
        add_gathers(client)
        client.run("apply", "-f", str(RELEASES / "level-0.yaml"))
        add_level_1(client)
        until("all pods have settled", lambda: have_pods_settled(client))
        with client.running("elect", "elect", "billing", "--ttl", "10m", "--", "sleep", "3600"):
            until("both elections are held", lambda: sum(
                bool(entry["holder"]) for entry in client.json("election", "list")["elections"]
                if entry["name"] in ("billing", "reporter")) == 2)
            yield node


def add_removed_node(cluster: Cluster) -> None:
    client, node = cluster.nodes[0].client, cluster.add()
    until("n1 is a learner", lambda: client.json("status")["learners"])
    client.run("remove", node.name)
    cluster.kill([node.name], signal.SIGINT)


def add_jobs(client: Client) -> None:
    """Jobs 1 to 7: deleted, buried, reserved, delayed, ready with a key, binary, and in a paused tube."""
    client.run("queue", "set", "mail", "max-attempts=5", "backoff=2s", "job-size=100", "dedupe-window=1h")
    for action in ("delete", "bury", "touch"):
        client.run("queue", "put", "mail", "--ttr", "24h", stdin=action)
        job = client.json("queue", "reserve", "mail")
        client.run("queue", action, str(job["id"]), "--lease", str(job["lease"]))
    client.run("queue", "put", "mail", "--delay", "24h", stdin="later")
    client.run("queue", "put", "mail", "--priority", "7", "--key", "order-17", stdin="grüße")
    client.run("queue", "put", "mail", stdin="\0\udcff\r\n")
    client.run("queue", "set", "resize", "max-attempts=3")
    client.run("queue", "put", "paused", stdin="waits")
    client.run("queue", "pause", "paused", "24h")


def add_gathers(client: Client) -> None:
    client.run("scatter", "--lines", "1", "--parallel", "1", "--leaf", "cat", "--merge", "wc -l", stdin="a\nb\nc\n")
    client.run("scatter", "--index", "1", "--leaf", "echo broken >&2; exit 65", "--propagate", code=65)


def add_level_1(client: Client) -> None:
    manifest = (RELEASES / "level-1.yaml").read_text()
    # Two templates, so that the Deployment has a history.
    client.run("apply", "-f", "-", stdin=manifest.replace("second-template", "first-template"))
    client.run("apply", "-f", "-", stdin=manifest)
    (client.directory / "greeting").write_text("hello\n")
    write_image(client.directory / "image.tar", "greeting:1", [(client.directory / "greeting", "greeting", 0o644)], {})
    client.run("image", "import", "image.tar")
    client.run("credential", "create", "--allow", "queue:mail", "--name", "shop", "--expires", "36500d", "--file", "shop.key")
    client.run("credential", "create", "--role", "reader", "--name", "revoked", "--file", "revoked.key")
    client.run("credential", "revoke", "revoked")
    client.run("key", "rotate")
    until("db-0 takes a file", lambda: client.run("exec", "-i", "db-0", "--", "tee", "/data/row", stdin="kept"))


def add_level_2(client: Client) -> None:
    """The content of scatter jobs: `table` has a header and files, `merged` a merge, and `mend` a failed shard. And stored logs."""
    (client.directory / "step.sh").write_text('echo "$1 $2"\n')
    jobs = {
        "table": ("id,note\n1,a\n2,b\n", "--csv", "--lines", "1", "--leaf", 'tee "$COTERIE_OUT/$COTERIE_SHARD.csv"; echo note >&2'),
        "merged": ("3\n1\n2\n", "--lines", "1", "--leaf", "cat", "--merge", "sort -n"),
        "mend": ("a\nb\nc\n", "--args", "--file", "step.sh", "--leaf", '[ "$1" != b ] || exit 65; sh step.sh "$1" first'),
    }
    for name, (text, *words) in jobs.items():
        client.run("scatter", "--name", name, "--keep", "3650d", "--detach", *words, stdin=text)
        client.run("gather", "wait", name, code=7 if name == "mend" else 0)
    client.run("apply", "-f", str(RELEASES / "level-2.yaml"))
    until("the line is stored", lambda: "a stored line" in client.run("logs", "--stored", "-l", "app=talker"))
    client.run("delete", "pod", "talker")


def add_level_3(client: Client) -> None:
    """`cached` has results in the cache, `sheet` rows and a changed retry, and `misaligned` answers that no retry may keep. And an account."""
    (client.directory / "sheet.csv").write_text("name,code\none,0\ntwo,65\n")
    jobs: dict[str, tuple[int, str, *tuple[str, ...]]] = {
        "cached": (0, "a\nb\n", "--cache", "--args", "--leaf", "echo $1 $(od -An -N8 -tu8 /dev/urandom)"),
        "sheet": (7, "", "--rows", "sheet.csv", "--shell", "bash", "--output-header", "0", "--setup", "true", "--cache-setup",
                  "--leaf", 'echo "$name"; exit "$code"'),
        # Slow answers are checked and delivered one by one. Quick ones might all be held, and the job would have no result.
        "misaligned": (7, "1\n2\n3\n", "--stream-leaf", "--parallel", "1", "--cache",
                       "--leaf", "while read -r n; do sleep 0.5; if [ $n = 3 ]; then printf 'note\\n3\\n'; else echo $n; fi; done"),
    }
    for name, (code, text, *words) in jobs.items():
        client.run("scatter", "--name", name, "--keep", "3650d", "--detach", *words, stdin=text)
        client.run("gather", "wait", name, code=code)
    client.run("gather", "retry", "sheet", "--env", "WORD=changed", "--retries", "1", "--shard-timeout", "1h", code=7)
    client.run("credential", "create", "--role", "runner", "--account", "daemon", "--name", "bound", "--expires", "36500d", "--file", "bound.key")


def submit(client: Client, name: str, *words: str, stdin: str = "") -> None:
    client.run("scatter", "--name", name, "--keep", "3650d", "--detach", *words, stdin=stdin)


def run_job(client: Client, name: str, *words: str, stdin: str = "", code: int = 0) -> None:
    submit(client, name, *words, stdin=stdin)
    client.run("gather", "wait", name, code=code)


def add_level_4(client: Client) -> None:
    """Chains, and `tagged`, `refreshed` and `unprepared`, which have the other options of level 4 and a failed setup's output."""
    add_finished_chain(client)
    add_failed_chains(client)
    run_job(client, "tagged", "--stream-leaf", "--tagged", "--parallel", "1", "--leaf", "cat", stdin="a\nb\n")
    for name, *words in (("superseded",), ("refreshed", "--refresh")):
        run_job(client, name, "--cache", *words, "--args", "--leaf", f"echo fresh {RANDOM_NUMBER}", stdin="a\n")
    run_job(client, "unprepared", "--index", "1", "--file", "step.sh", "--copy-files", "--retries", "0",
            "--setup", "echo no compiler; exit 65", "--leaf", "true", code=1)


def add_finished_chain(client: Client) -> None:
    """`pieces` returns files. `stage` has a shard for each, `reused` refers to the results of `stage`, and `report` gets the files of both."""
    run_job(client, "pieces", "--args", "--leaf", 'echo "$1"; echo "part $1" > "$COTERIE_OUT/$1.txt"',
            "--merge", 'cat; mkdir "$COTERIE_OUT/all"; echo merged > "$COTERIE_OUT/all/note"', stdin="a\nb\n")
    for name in ("stage", "reused"):
        run_job(client, name, "--cache", "--from", "pieces", "--files", "*.txt",
                "--leaf", f'tr a-z A-Z < "$1" > "$COTERIE_OUT/$1.upper"; echo "$1" {RANDOM_NUMBER}')
    run_job(client, "report", "--from", "pieces", "--lines", "1", "--file-from", "pieces", "--file-from", "reused",
            "--leaf", 'read -r name; cat "$name.txt.upper"', "--merge", 'cat - all/note | tee "$COTERIE_OUT/report"')


def add_failed_chains(client: Client) -> None:
    """The source `gone` is deleted. `halfway` has read it and has a failed shard. `blocked` still needs it, because `broken` has failed."""
    run_job(client, "gone", "--args", "--leaf", 'echo "$1"; echo "kept $1" > "$COTERIE_OUT/$1.txt"', stdin="a\nb\n")
    run_job(client, "halfway", "--from", "gone", "--files", "*.txt", "--file-from", "stage",
            "--leaf", '[ "$1" != b.txt ] || exit 65; cat "$1"', code=7)
    run_job(client, "broken", "--index", "1", "--leaf", "exit 65", code=1)
    run_job(client, "blocked", "--from", "gone", "--files", "*.txt", "--file-from", "broken", "--leaf", 'cat "$1" mended', code=1)
    client.run("gather", "delete", "gone")


def add_level_5(client: Client) -> None:
    """A pipeline of three samples. `samples` loses c, `upper` is cached, `joined` takes both and also loses b, and `traced` fails for that.

    At this level, the chains of `add_level_4` hold references too.
    """
    (client.directory / "samples.csv").write_text("sample,code\na,0\nb,0\nc,65\n")
    # Only for a shard of 128 KiB or more does a job note the nodes that store its data.
    run_job(client, "samples", "--rows", "samples.csv", "--min-success", "0.6",
            "--leaf", 'cd "$COTERIE_OUT"; echo "reads $sample" > reads; yes "$sample" | head -c 140000 > large; exit "$code"')
    run_job(client, "upper", "--each", "samples", "--cache", "--min-success", "0.6",
            "--leaf", f'tr a-z A-Z < reads > "$COTERIE_OUT/$sample.upper"; echo "$sample" {RANDOM_NUMBER}')
    run_job(client, "joined", "--each", "upper", "--each", "samples", "--after", "pieces", "--min-success", "0.6",
            "--leaf", '[ "$sample" != b ] || exit 65; cat reads "$sample.upper"', code=7)
    run_job(client, "traced", "--index", "1", "--after", "joined", "--leaf", "echo afterwards", code=1)


def add_level_6(client: Client) -> None:
    """The intermediate job `columns` has a header, which `inherited` got through `--each`. That job has a failed shard."""
    run_job(client, "columns", "--intermediate", "--csv", "--lines", "1", "--leaf", "cat", stdin="id,note\n1,a\n2,b\n")
    run_job(client, "inherited", "--each", "columns", "--leaf", '[ "$COTERIE_SHARD" = 0 ] || exit 65; cat', code=7)


def add_level_7(client: Client) -> None:
    """`saved` has a variable, a checkpoint and a slow attempt, and has failed. `updated` was changed while it ran, and `settled` by its retry.

    The Deployment `judged` has a change that failed.
    """
    manifest = (RELEASES / "level-7.yaml").read_text()
    client.run("apply", "--wait", "-f", "-", stdin=manifest)
    client.run("apply", "-f", "-", stdin=manifest.replace("[sleep, ", '["false", ').replace("Seconds: 600", "Seconds: 2"))
    # An attempt is slow after 3 s.
    submit(client, "saved", "--index", "1", "--checkpoint", "state", "--env", "WORD=fixture-word", "--retries", "0", "--leaf",
           'if [ -e state ]; then echo "$(cat state) $WORD"; exit; fi; echo halfway >state.tmp; mv state.tmp state; echo slow note >&2; sleep 4; exit 1')
    run_job(client, "settled", "--index", "2", "--leaf", '[ "$COTERIE_SHARD" = 0 ] || exit 65; echo enough', code=7)
    client.run("gather", "retry", "settled", "--min-success", "0.5")
    client.run("gather", "wait", "saved", code=1)
    submit(client, "updated", "--index", "1", "--leaf", "sleep 3600")
    client.run("gather", "update", "updated", "--parallel", "0", "--retries", "5", "--shard-timeout", "2h")
    client.run("gather", "cancel", "updated")
    client.run("rollout", "status", "deployment/judged", code=1)
    client.run("apply", "--wait", "-f", "-", stdin=manifest)


def add_unsent_logs(client: Client) -> None:
    client.run("apply", "--wait", "-f", str(RELEASES / "unsent-logs.yaml"))
    until("the line is printed", lambda: client.run("logs", "unheard-0", "-c", "app"))
    until("the sidecar has begun", lambda: client.json("describe", "pod", "unheard-0")["flows"])
    client.run("scale", "deployment/unheard", "--replicas", "0")
    until("the loss is listed", lambda: '"unsentLogs"' in client.run("--json", "status"))
    until("the line is stored", lambda: "an unsent line" in client.run("logs", "--stored", "deployment/unheard"))


@contextlib.contextmanager
def unfinished_node(programs: Path, directory: Path) -> Iterator[Node]:
    """Another cluster, with the state that would keep the first from settling.

    The worker node n1 is drained and off, and n0 is cordoned. So `first` finds no node, and `second` waits for it with the deleted source `gone`.
    `third` and `refreshing` wait for it too, the latter has superseded `outdated`, and the workload `unheard` has unsent logs.
    """
    with Cluster(programs, 1, directory=directory) as cluster:
        [node] = cluster.nodes
        client = node.client
        run_job(client, "gone", "--index", "1", "--leaf", "echo kept")
        cached = ("--cache", "--index", "1", "--leaf", f"echo {RANDOM_NUMBER}")
        run_job(client, "outdated", *cached)
        add_unsent_logs(client)
        worker = cluster.add("--worker")
        until("n1 is a learner", lambda: client.json("status")["learners"])
        client.run("drain", "--finish", worker.name)
        cluster.kill([worker.name], signal.SIGINT)
        client.run("cordon", node.name)
        submit(client, "first", "--index", "1", "--leaf", 'echo late > "$COTERIE_OUT/note"')
        submit(client, "second", "--from", "gone", "--file-from", "first", "--leaf", "cat - note")
        submit(client, "third", "--each", "first", "--after", "second", "--leaf", "cat note")
        submit(client, "refreshing", "--refresh", "--after", "first", *cached)
        client.run("gather", "delete", "gone")
        until("the scheduler has given its reason", lambda: client.json("gather", "show", "first").get("waitingCauses"))
        client.run("upgrade", "hold")
        yield node


def hosted_data(programs: Path, directory: Path) -> Path:
    """The data directory of a stopped cluster of `up --hosts`. It has the list of hosts, and the owner's login after a renewal.

    It also has the setting --login-env and the job `owners`, which uses it.
    """
    isolate()
    isolate_mounts()
    # `up` writes to /var/tmp even with --data, and does not take an address of 127.0.0.0/8.
    subprocess.run(["mount", "-t", "tmpfs", "tmpfs", "/var/tmp"], check=True, timeout=TIMEOUT)
    subprocess.run(["ip", "address", "add", "192.0.2.10/32", "dev", "lo"], check=True, timeout=TIMEOUT)
    (directory / "ssh").write_text(LOCAL_SSH)
    (directory / "ssh").chmod(0o755)
    client = Client(programs, directory)
    client.environment["PATH"] = f"{directory}:{client.environment['PATH']}"
    up = ("up", "--detach", "--no-autostart", "--hosts", "n0", "--data", str(directory))
    client.run(*up)
    try:
        until("the feature level has risen", lambda: (level := client.json("status")["featureLevel"])["cluster"] == level["node"])
        client.run(*up)
        client.run(*up, "--login-env")
        # A node of root runs no such job, so it may fail before its client has detached.
        client.attempt("scatter", "--name", "owners", "--keep", "3650d", "--detach", "--cache", "--index", "1", "--leaf", "echo $HOME")
        client.run("gather", "show", "owners")
        client.run("upgrade", "hold")
    finally:
        client.run("down", "coterie")
    return Path("/var/tmp/coterie-0/coterie/data").resolve()


def have_pods_settled(client: Client) -> bool:
    pods = {pod["metadata"]["name"]: pod for pod in client.json("get", "pods")["items"]}
    return (
        "message" in pods.pop("unplaced")["status"]
        and all(pods.pop(name)["status"]["phase"] == "Succeeded" for name in ("batch-0", "batch-1"))
        and all(is_ready(pod) and not name.startswith("gather-") for name, pod in pods.items())
    )
