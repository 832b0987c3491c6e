"""A shard with --checkpoint continues from the newest version that it has renamed into place, on any node."""

import contextlib
import os
import random
import re
import shutil
import signal
import subprocess
import time
from pathlib import Path

import pytest
from checkpointing_programs import PROGRAMS, Run
from cluster import Client, until, workspace
from test_chains import ran, shell, stored

#: Counts until the file `go` exists. It saves every $EVERY steps and after SIGTERM, and exits 65 for a torn or foreign state.
COUNTER = """
import hashlib, os, signal, sys, time
directory, shard, every = os.environ["DIRECTORY"], os.environ["COTERIE_SHARD"], int(os.environ.get("EVERY", 5))
def note(kind):
    with open(f"{directory}/notes", "a") as file:
        print(shard, kind, step, os.environ["COTERIE_NODE"], os.getpid(), file=file)
def state():
    head = f"{shard} {step}\\n".encode()
    return head + hashlib.sha256(head).digest() * (int(os.environ.get("BYTES", 32)) // 32)
def save():
    with open("state.tmp", "wb") as file:
        file.write(state())
    os.replace("state.tmp", "state")
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
os.umask(0)
step = 0
if os.path.exists("state"):
    saved = open("state", "rb").read()
    step = int(saved.split()[1])
    if saved != state():
        sys.exit(65)
note("begins")
while not os.path.exists(f"{directory}/go"):
    if signal.sigtimedwait([signal.SIGTERM], 0.02):
        save()
        note("stops")
        sys.exit(1)
    step += 1
    if every and step % every == 0:
        save()
print("shard", shard)
"""
SAVE = "echo saved >state.tmp; mv state.tmp state"
FIRST = "[ $COTERIE_ATTEMPT = 1 ]"


class Counting:
    """A job of COUNTER programs, of which the first has begun."""

    def __init__(self, client, *flags, shards=1):
        self.client = client
        client.directory.chmod(0o777)
        client.run("scatter", "--detach", "--name=j", f"--index={shards}", "--checkpoint=state", f"--env=COUNTER={COUNTER}",
                   f"--env=DIRECTORY={client.directory}", "--leaf", 'exec python3 -c "$COUNTER"', *flags)
        self.shards = shards
        until("a shard begins", lambda: self.notes("begins"))

    def notes(self, kind, shard=None):
        """The step, the node and the process id of each such event."""
        path = self.client.directory / "notes"
        rows = [line.split() for line in path.read_text().splitlines()] if path.exists() else []
        return [(int(row[2]), row[3], int(row[4])) for row in rows if row[1] == kind and shard in (None, int(row[0]))]

    def attempt(self, number):
        return until(f"attempt {number} begins", lambda: self.notes("begins")[number - 1:])[0]

    def stored_step(self, shard=0):
        """0 if there is no checkpoint, or it cannot be fetched."""
        folder = self.client.directory / "fetched"
        if self.client.attempt("gather", "result", "j", "--checkpoints", f"--shard={shard}", f"--out={folder}").returncode != 0:
            return 0
        return int((folder / f"checkpoint-{shard}/state").read_bytes().split()[1])

    def await_stored(self, beyond=0):
        return until("a checkpoint is stored", lambda: (step := self.stored_step()) > beyond and step)

    def finish(self):
        (self.client.directory / "go").touch()
        self.client.attempt("gather", "wait", "j", seconds=150)
        done = self.client.attempt("gather", "attach", "j")
        assert (done.returncode, done.stdout) == (0, "".join(f"shard {shard}\n" for shard in range(self.shards))), done.stderr
        assert "warning" not in done.stderr


def plain(new_cluster, count=1, *flags, **settings):
    return new_cluster(count, "--sandbox=none", "--cores=1", *flags, **settings)


def scatter(client, leaf, *flags, file="state"):
    return client.attempt("scatter", "--index=1", f"--checkpoint={file}", "--leaf", leaf, *flags)


def test_the_option_leaves_a_commands_buffers_alone(new_cluster):
    """Unbuffered Python drops the rest of a write that a signal interrupts."""
    program = """import signal
signal.signal(signal.SIGALRM, lambda *_: None)
signal.setitimer(signal.ITIMER_REAL, 0.01, 0.01)
print("line\\n" * 1_000_000, end="", flush=True)
signal.setitimer(signal.ITIMER_REAL, 0)"""
    leaf = """python3 -c "$PROGRAM" | (sleep 0.5; wc -l); env | cut -d= -f1 | grep -vx PYTHONPATH | sort"""
    with new_cluster(1) as cluster:
        without = cluster.client().run("scatter", "--index=1", f"--env=PROGRAM={program}", "--leaf", leaf)
        assert without.startswith("1000000\n") and scatter(cluster.client(), leaf, f"--env=PROGRAM={program}").stdout == without


def test_only_a_renamed_version_is_restored(new_cluster):
    with new_cluster(1) as cluster:
        client = cluster.client()
        (client.directory / "secret").write_text("secret")
        for first, restored, warning in [
            (SAVE, "saved", None),
            (f"{SAVE}; echo half >state.tmp", "saved", None),
            (f"{SAVE}; touch state", "saved", None),
            (f"{SAVE}; sleep 0.5; touch state; chmod 600 state; sleep 0.5; touch -d 2020-01-01 state", "saved", None),
            (f"{SAVE}; ln state other; sleep 0.5; echo more >>other", "none", "writes state in place"),
            ("echo half >state; echo more >>state", "none", "writes state in place"),
            (f"{SAVE}; echo more >>state", "none", "writes state in place"),
            (f"ln -s {client.directory}/secret link; mv link state", "none", "a link"),
            ("mkfifo pipe; mv pipe state", "none", "a link"),
            ("mkdir folder; mv folder state", "none", "a link"),
        ]:
            done = scatter(client, f"if {FIRST}; then {first}; exit 1; fi; cat state 2>/dev/null || echo none")
            assert (done.returncode, done.stdout) == (0, restored + "\n"), first
            assert done.stderr.count(warning or "warning") == bool(warning), done.stderr


def test_brief_shards_need_no_commit_each_and_the_others_among_them_continue(new_cluster):
    with new_cluster(1) as cluster:
        client = cluster.client()
        before, began = client.json("status")["appliedIndex"], time.monotonic()
        assert scatter(client, "true", "--index=200", "--parallel=1").returncode == 0
        # Every job also commits its results five times a second.
        assert client.json("status")["appliedIndex"] - before - 5 * (time.monotonic() - began) < 100
        # A version that a successful shard has left behind must not count for the next one.
        leaf = (f"case $COTERIE_SHARD in 3|7) if {FIRST}; then {SAVE}; exit 1; fi;; 5) {FIRST} && exit 1;; esac; "
                f"cat state 2>/dev/null || echo none; {SAVE}")
        done = scatter(client, leaf, "--index=9", "--parallel=1")
        assert done.stdout.split() == ["saved" if shard in (3, 7) else "none" for shard in range(9)], done.stderr


def test_the_shards_of_a_leaf_share_the_module_for_python(new_cluster):
    with new_cluster(1) as cluster:
        leaf = 'stat -c "%i %z" "$PYTHONPATH/sitecustomize.py"; [ $COTERIE_SHARD != 2 ] || rm -r "$PYTHONPATH"'
        done = scatter(cluster.client(), leaf, "--index=4", "--parallel=1")
        lines = done.stdout.splitlines()
        assert len(lines) == 4 and len(set(lines[:3])) == 1, done.stderr


def test_each_shard_begins_with_the_shipped_file(new_cluster):
    with new_cluster(1) as cluster:
        client = cluster.client()
        (client.directory / "run").mkdir()
        (client.directory / "run/state").write_text("start")
        leaf = f'echo "$(cat run/state) $COTERIE_SHARD" >run/new; mv run/new run/state; ! {FIRST} && cat run/state'
        for source in ("--file=run/state", "--setup=mkdir run; echo start >run/state"):
            output = client.run("scatter", "--index=3", "--parallel=1", "--checkpoint=run/state", source, "--leaf", leaf)
            assert output == "start 0 0\nstart 1 1\nstart 2 2\n"


def test_a_leaf_without_inotify_finds_the_versions_too(new_cluster):
    """The setup leaves a daemon that holds all inotify instances of the pod's user."""
    hoard = """import ctypes, os, resource, signal
resource.setrlimit(resource.RLIMIT_NOFILE, [resource.getrlimit(resource.RLIMIT_NOFILE)[1]] * 2)
while ctypes.CDLL(None).inotify_init() >= 0: pass
os.close(os.open("/dev/null", os.O_RDONLY))
if os.fork() == 0: os.setsid(); signal.pause()"""
    with new_cluster(1) as cluster:
        for first, restored, warning in [
            (f"echo old >new; mv new state; sleep 0.2; {SAVE}; {SAVE}", "saved", None),
            (f"{SAVE}; sleep 0.5; touch state", "saved", None),
            (f"{SAVE}; sleep 0.5; echo more >>state", "none", "writes state in place"),
            ("exec >state; sleep 0.5; echo half", "none", "writes state in place"),
        ]:
            leaf = f"if {FIRST}; then {first}; exit 1; fi; cat state 2>/dev/null || echo none"
            done = scatter(cluster.client(), leaf, f"--env=HOARD={hoard}", "--setup", 'python3 -c "$HOARD" >/dev/null 2>&1')
            assert (done.returncode, done.stdout) == (0, restored + "\n"), done.stderr
            assert done.stderr.count(warning or "warning") == bool(warning), done.stderr


def test_a_shards_input_is_never_replaced_by_the_setups_file(new_cluster):
    with new_cluster(1) as cluster:
        client = cluster.client()
        for name, make in [("some", "[ $n = 0 ] || "), ("all", "")]:
            client.run("scatter", "--detach", f"--name={name}", "--grid=n=0..2", "--leaf", make + "echo warm$n >$COTERIE_OUT/model")
            words = ("scatter", f"--each={name}", "--parallel=1", "--checkpoint=model")
            done = client.attempt(*words, "--setup=echo cold >model", "--leaf=echo $n $(cat model)")
            assert done.stdout == ("0 cold\n" if make else "") and "would replace another model" in done.stderr, done.stderr
        # An input may be the state from which its own shard starts.
        leaf = f'echo "$(cat model) more" >new; mv new model; ! {FIRST} && cat model'
        assert client.run(*words, "--leaf", leaf) == "warm0 more more\nwarm1 more more\nwarm2 more more\n"


def test_an_empty_folder_is_no_output(new_cluster):
    with new_cluster(1) as cluster:
        leaf = f"mkdir -p $COTERIE_OUT/plots/all; if {FIRST}; then EARLY; {SAVE}; exit 1; fi; cat state 2>/dev/null || echo none"
        done = scatter(cluster.client(), leaf.replace("EARLY", "true"), "--strict")
        assert done.stdout == "saved\n" and "warning" not in done.stderr, done.stderr
        done = scatter(cluster.client(), leaf.replace("EARLY", "echo 1 >$COTERIE_OUT/plots/all/loss"), "--strict")
        assert done.stdout == "none\n" and "wrote to $COTERIE_OUT/plots/all/loss" in done.stderr, done.stderr
        assert done.stderr.count("cannot continue") == 1


def test_a_slow_attempt_that_ends_without_the_file_is_told_so_at_once(new_cluster):
    with new_cluster(1) as cluster:
        client = cluster.client()
        leaf = f"{SAVE}; if {FIRST}; then sleep 3.5; exit 1; fi; sleep 600"
        scatter(client, leaf, "--detach", "--name=j", file="stat")
        with client.running("waits", "gather", "wait", "j"), client.running("attached", "gather", "attach", "j"):
            for name in ("waits", "attached"):
                log = client.directory / f"{name}.log"
                until(f"{name} warns", lambda log=log: "without ever making its checkpoint stat:" in log.read_text())
        assert scatter(client, "sleep 3.5").stderr == ""


@pytest.mark.long
def test_a_running_attempt_is_told_until_it_makes_the_file(new_cluster):
    with plain(new_cluster) as cluster:
        client = cluster.client()
        scatter(client, f"until [ -e {client.directory}/go ]; do sleep 0.1; done; {SAVE}; sleep 600", "--detach", "--name=j")
        (warning,) = until("the job warns", lambda: client.json("gather", "show", "j").get("checkpointWarnings"))
        assert warning.startswith("shard 0 has not made its checkpoint state yet")
        (client.directory / "go").touch()
        until("the warning is gone", lambda: not client.json("gather", "show", "j").get("checkpointWarnings"))


def test_what_cannot_work_is_refused(new_cluster):
    with plain(new_cluster) as cluster:
        for flags, file in [(["--hedge=auto"], "s"), (["--here"], "s"), (["--stream-leaf"], "s"), ([], "../s"), ([], "/tmp/s"), ([], ".")]:
            done = scatter(cluster.client(), "true", *flags, file=file)
            assert done.returncode == 2 and "checkpoint" in done.stderr, done.stderr


def test_a_shortened_result_carries_its_warning_along(new_cluster):
    with new_cluster(1) as cluster:
        client = cluster.client()
        for number, early in enumerate(["echo early", "python3 -c 'import os; print(1, flush=True); os._exit(0)'", "touch $COTERIE_OUT/early"]):
            leaf = f"if {FIRST}; then {early}; {SAVE}; exit 1; fi; echo late"
            for name in (f"first{number}", f"cached{number}"):
                done = scatter(client, leaf, "--no-strict", "--cache", f"--name={name}")
                assert done.stdout == "late\n" and "continued from a checkpoint" in done.stderr, done.stderr
            assert ran(client, f"cached{number}") == 0
        later = client.attempt("scatter", "--from=cached0", "--leaf=cat")
        assert later.stdout == "late\n" and "continued from a checkpoint" in later.stderr, later.stderr
        client.run("scatter", "--index=1", "--no-strict", "--cache", "--name=without", "--leaf", leaf)
        assert ran(client, "without") == 1


def test_a_strict_shard_starts_over_rather_than_lose_output(new_cluster):
    with new_cluster(1) as cluster:
        done = scatter(cluster.client(), f"[ -e state ] || echo early; if {FIRST}; then {SAVE}; exit 1; fi; echo late", "--strict")
        assert (done.returncode, done.stdout) == (0, "early\nlate\n") and done.stderr.count("cannot continue") == 1, done.stderr


def test_a_strict_shard_is_warned_only_if_it_saves_after_output(new_cluster):
    with new_cluster(1) as cluster:
        done = scatter(cluster.client(), f"{SAVE}; sleep 1; echo result; sleep 1", "--strict")
        assert (done.returncode, done.stdout, done.stderr) == (0, "result\n", "")
        done = scatter(cluster.client(), f"{SAVE}; echo result")
        assert (done.returncode, done.stdout, done.stderr) == (0, "result\n", "")
        done = scatter(cluster.client(), f"echo early; {SAVE}; sleep 1; {SAVE}; sleep 1", "--strict")
        assert (done.returncode, done.stderr.count("cannot continue")) == (0, 1), done.stderr


def test_the_first_version_after_output_is_reported_and_only_a_retry_can_accept_it(new_cluster):
    with new_cluster(1) as cluster:
        client = cluster.client()
        leaf = f"if [ -e state ]; then echo continued; exit; fi; echo early; {SAVE}; [ $COTERIE_ATTEMPT = 1 ] && [ $HOLD = 1 ] && sleep 600"
        scatter(client, leaf, "--detach", "--name=running", "--env=HOLD=1")
        (warning,) = until("the job warns", lambda: client.json("gather", "show", "running").get("checkpointWarnings"))
        assert "wrote to standard output" in warning and ">&2" in warning and "--checkpoints keep" in warning
        client.run("gather", "cancel", "running")

        flags = ("--env=HOLD=0", "--cache", "--retries=1")
        assert scatter(client, leaf, "--name=j", *flags).returncode == 1
        assert client.attempt("gather", "retry", "j").returncode == 1
        done = client.attempt("gather", "retry", "j", "--checkpoints=keep")
        assert (done.returncode, done.stdout) == (0, "continued\n") and "continued from a checkpoint" in done.stderr, done.stderr
        assert scatter(client, leaf, *flags).returncode == 1, "the cache must not serve the shorter output"


def test_what_python_has_printed_before_a_version_is_not_lost(new_cluster):
    program = """import os, sys, sitecustomize
log = getattr(sys, sys.argv[1])
first = int(open("state").read()) if os.path.exists("state") else 0
for step in range(first, 3):
    print(step, file=log)
    with open("state.tmp", "w") as file: file.write(str(step + 1))
    os.replace("state.tmp", "state")
    if step == 1 and os.environ["COTERIE_ATTEMPT"] == "1": os._exit(1)
print("from", first, sitecustomize.OWNER)"""
    with new_cluster(1) as cluster:
        client = cluster.client()
        (client.directory / "sitecustomize.py").write_text("OWNER = 'user'")
        flags = (f"--env=PROGRAM={program}", "--file=sitecustomize.py", "--env=PYTHONPATH=.")
        done = scatter(client, 'python3 -c "$PROGRAM" stdout', *flags)
        assert done.stdout == "0\n1\n2\nfrom 0 user\n" and "cannot continue" in done.stderr, done.stderr
        done = scatter(client, 'python3 -c "$PROGRAM" stderr', *flags)
        assert done.stdout == "from 2 user\n" and "warning" not in done.stderr, done.stderr


@pytest.mark.parametrize("which", [(), ("--shard=0",)], ids=["job", "shard"])
def test_a_fetch_after_a_cancellation_waits_for_the_last_version(new_cluster, which):
    with plain(new_cluster) as cluster:
        client = cluster.client()
        client.directory.chmod(0o777)
        leaf = f"trap 'sleep 2; {SAVE}; exit' TERM; touch {client.directory}/began$COTERIE_SHARD; sleep 600 & wait"
        scatter(client, leaf, "--detach", "--name=j", "--index=2", "--parallel=2")
        until("the shard runs", (client.directory / "began0").exists)
        client.run("gather", "cancel", "j", *which)
        client.run("gather", "result", "j", "--checkpoints", "--shard=0", "--out=.", seconds=60)
        assert (client.directory / "checkpoint-0/state").read_text() == "saved\n"


def test_another_user_can_neither_fetch_nor_update(new_cluster):
    with new_cluster(1) as cluster:
        client = cluster.client()
        own, other = ((f"--key={name}.key", f"--address={cluster['n0'].address}") for name in ("own", "other"))
        for name in ("own", "other"):
            client.run("credential", "create", "--role=runner", f"--file={name}.key")
        scatter(client, f"{SAVE}; sleep 600", "--detach", "--name=j", *own)
        for words in [("gather", "result", "j", "--checkpoints", "--out=."), ("gather", "update", "j", "--retries=5")]:
            until("its owner may", lambda words=words: client.attempt(*words, *own).returncode == 0)
            assert "somebody else's" in client.attempt(*words, *other).stderr


def test_a_retry_says_what_becomes_of_checkpoints(new_cluster):
    with new_cluster(1) as cluster:
        client = cluster.client()
        show = "cat state 2>/dev/null || echo none"
        for choice, expected in [("keep", "saved\n"), ("drop", "none\n")]:
            failed = scatter(client, f"{SAVE}; exit 65", "--cache", f"--name={choice}")
            assert failed.returncode == 1 and "--checkpoints drop" in failed.stderr
            assert client.json("gather", "shards", choice)["checkpoints"][0]["bytes"] == 6
            unsaid = client.attempt("gather", "retry", choice, "--leaf", show)
            assert unsaid.returncode != 0 and "--checkpoints keep" in unsaid.stderr
            assert client.run("gather", "retry", choice, "--leaf", show, f"--checkpoints={choice}") == expected
            assert client.json("gather", "shards", choice)["checkpoints"] == []
            assert scatter(client, show, "--cache").stdout == "none\n"


@pytest.mark.parametrize("stop", ["drain", "shutdown", "cancel", "limit"])
def test_a_program_that_saves_on_sigterm_repeats_nothing(new_cluster, stop):
    with plain(new_cluster, 3) as cluster:
        job = Counting(cluster.client(), "--env=EVERY=0", "--env=BYTES=20000000", *(["--shard-timeout=3s"] if stop == "limit" else []))
        node = job.attempt(1)[1]
        if stop == "drain":
            job.client.run("drain", node)
        elif stop == "shutdown":
            cluster.kill([node], signal.SIGTERM)
        elif stop == "cancel":
            job.client.run("gather", "cancel", "j")
            job.client.run("gather", "retry", "j", "--detach")
        assert job.attempt(2)[0] == job.notes("stops")[0][0]
        job.finish()
        until("the checkpoint's files are gone", lambda: sum(stored(node) for node in cluster.nodes if node.is_running) < 1 << 20)


def test_down_and_up_repeat_nothing(programs):
    with workspace() as directory:
        client = Client(programs, directory)
        up = ("up", "--detach", "--nodes=3", "--sandbox=none", "--data=cluster")
        client.run(*up)
        try:
            job = Counting(client, "--env=EVERY=0", "--env=BYTES=20000000", shards=2)
            until("both shards run", lambda: len(job.notes("begins")) == 2)
            client.run("down")
            client.run(*up)
            job.attempt(4)
            for shard in range(2):
                assert job.notes("begins", shard)[1][0] == job.notes("stops", shard)[0][0]
            job.finish()
        finally:
            client.attempt("down", "--all")


def test_a_shard_outlasts_more_lost_nodes_than_its_limit(new_cluster):
    with plain(new_cluster, 3) as cluster:
        job = Counting(cluster.client(), "--retries=0")
        for number in range(1, 6):
            begin, _, process = job.attempt(number)
            step = job.await_stored(beyond=begin)
            if number == 2:
                job.client.run("delete", "pod", "gather-j-root")
                step = job.await_stored(beyond=step)
            os.kill(leaf_of(process), signal.SIGKILL)
            assert job.attempt(number + 1)[0] >= step
        job.finish()


@pytest.mark.parametrize("fault", ["power cut", "partition"])
def test_a_host_is_lost_and_returns(new_cluster, fault):
    with plain(new_cluster, 3, "--silent-node-grace=3s", hosts=True) as cluster:
        job = Counting(cluster.client())
        step, host = job.await_stored(), job.attempt(1)[1]
        job.client = cluster.client(cluster.others(host))
        (cluster.power_off if fault == "power cut" else cluster.cut_off)(host)
        begin, other, _ = job.attempt(2)
        assert begin >= step and other != host
        step = job.await_stored(beyond=begin)
        if fault == "power cut":
            cluster.power_on(host)
        else:
            cluster.heal()
        until("the first attempt has ended", lambda: not Path(f"/proc/{job.attempt(1)[2]}").exists())
        cluster.await_agreement()
        # The first attempt has counted on meanwhile, so a checkpoint of it would be ahead of the second attempt.
        job.client.run("gather", "cancel", "j")
        stop = until("the second attempt stops", lambda: [note for note in job.notes("stops") if note[1] == other])[0][0]
        job.client.run("gather", "retry", "j", "--detach")
        assert job.attempt(3)[0] == stop
        job.finish()


def test_without_room_a_shard_continues_and_says_so(new_cluster):
    with plain(new_cluster, 1, "--job-storage=32MiB") as cluster:
        job = Counting(cluster.client(), "--env=BYTES=40000000")
        until("the shard is unprotected", lambda: "unprotected" in job.client.attempt("gather", "shards", "j", "--running").stderr)
        assert len(job.notes("begins")) == 1
        job.finish()


def leaf_of(process):
    """The nearest ancestor that is a Coterie program."""
    while Path(f"/proc/{process}/exe").resolve().name not in ("coterie", "coterie-static"):
        process = int(re.search(r"PPid:\s+(\d+)", Path(f"/proc/{process}/status").read_text())[1])
        if process <= 1:
            raise ProcessLookupError
    return process


@pytest.mark.parametrize("kills", [12, pytest.param(200, marks=pytest.mark.long)])
def test_random_kills_leave_no_torn_outdated_or_foreign_checkpoint(new_cluster, kills):
    """The programs spend most of their time writing. One that is killed makes its leaf store, which the next kill may hit."""
    rng = random.Random(kills)
    with plain(new_cluster, 3) as cluster:
        job = Counting(cluster.client(), "--retries=100", "--env=EVERY=1", "--env=BYTES=12000000", shards=3)
        done, floors = 0, []
        while done < kills:
            shard = rng.randrange(job.shards)
            _, node, process = job.notes("begins", shard)[-1] if job.notes("begins", shard) else (0, "", 0)
            time.sleep(rng.expovariate(3))
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):
                leaf = leaf_of(process)
                floors.append((shard, job.stored_step(shard), len(job.notes("begins", shard))))
                os.kill(process, signal.SIGKILL)
                done += 1
                time.sleep(rng.uniform(0, 0.2))
                if (chance := rng.random()) < 0.1:
                    cluster.kill([node], with_pods=True)
                    cluster.start([node])
                elif chance < 0.4:
                    os.kill(leaf, signal.SIGKILL)
            assert job.client.json("gather", "show", "j")["failures"] == []
        job.finish()
        for shard, step, attempts in floors:
            assert job.notes("begins", shard)[attempts][0] >= step
        for shard in range(job.shards):
            steps = [step for step, _, _ in job.notes("begins", shard)]
            assert steps == sorted(steps)
        assert any(step > 0 for step, _, _ in job.notes("begins"))


def copy_programs(programs, target):
    target.mkdir()
    for name in ("coterie", "coterie-static", "coterie-init"):
        shutil.copy(programs / name, target)
    return target


@pytest.mark.parametrize(("megabytes", "times", "storage"), [(64, 3, "/dev/shm"), pytest.param(1024, 20, "/var/tmp", marks=pytest.mark.long)],
                         ids=["memory", "disk"])
def test_a_large_checkpoint_is_replaced_in_bounded_room(new_cluster, programs, megabytes, times, storage):
    """Storing must cost no election. The short case runs beside other tests, so it keeps the nodes' data and programs off the shared disk.

    When that disk stalls, a leader rightly hands over, or waits for a page of its own program.
    """
    with workspace(storage) as directory, plain(new_cluster, 3, "--job-storage=16GiB", directory=directory,
                                                programs=copy_programs(programs, directory / "programs")) as cluster:
        client = cluster.client()
        client.directory.chmod(0o777)
        term = client.json("status")["term"]
        leaf = f"""head -c {megabytes}M /dev/urandom >data; for n in $(seq {times}); do
            (cat data; head -c $n data) >state.tmp; mv state.tmp state; until [ -e {client.directory}/$n ]; do sleep 0.1; done; done"""
        client.run("scatter", "--detach", "--name=j", "--index=1", "--checkpoint=state", "--leaf", leaf)
        sizes = []

        def has(size):
            sizes.append(sum(stored(node) for node in cluster.nodes))
            return [entry["bytes"] for entry in client.json("gather", "shards", "j")["checkpoints"]] == [size]

        for number in range(1, times + 1):
            until(f"version {number} is stored", lambda number=number: has((megabytes << 20) + number), seconds=300)
            if number < times:
                (client.directory / str(number)).touch()
        client.run("gather", "result", "j", "--checkpoints", "--out=.", seconds=300)
        shell(client, f"cmp <(head -c {times} checkpoint-0/state) <(tail -c {times} checkpoint-0/state)")
        # Two copies of the stored version, of the next, and of one that is being removed.
        assert max(sizes) <= (6 * megabytes + 16) << 20
        assert client.json("status")["term"] == term


@pytest.fixture(params=PROGRAMS)
def program(request):
    if not shutil.which("gmx") or subprocess.run(["/usr/bin/python3", "-c", "import torch"], check=False).returncode != 0:
        pytest.skip("python3-torch or gromacs is not installed")
    return PROGRAMS[request.param]


@pytest.mark.long
def test_a_real_program_through_a_power_cut_a_drain_and_a_lost_root(new_cluster, program):
    with new_cluster(3, "--cores=1", hosts=True) as cluster:
        run = Run(cluster.client(), program)
        host = run.await_progress(1)
        run.client = cluster.client(cluster.others(host))
        cut = time.monotonic()
        cluster.power_off(host)
        other = run.await_progress(2)
        print(f"the next attempt has stored {time.monotonic() - cut:.0f} s after the power cut")
        cluster.power_on(host)
        run.client.run("drain", other)
        run.await_progress(3)
        run.client.run("delete", "pod", "gather-j-root")
        run.finish()


@pytest.mark.long
def test_a_real_program_through_down_and_up(programs, program):
    with workspace() as directory:
        client = Client(programs, directory)
        up = ("up", "--detach", "--nodes=3", "--data=cluster")
        client.run(*up)
        try:
            run = Run(client, program)
            run.await_progress(1)
            client.run("down")
            client.run(*up)
            run.finish()
        finally:
            client.attempt("down", "--all")
