"""A kill for memory on a node that cannot make cgroups, so that all its shards share one with the agent."""

import contextlib
import os
import pwd
import signal
import subprocess
from pathlib import Path

import pytest
import stand_ins
from cluster import TIMEOUT, Node, until
from test_chains import ran

#: It grows for longer than the leaf takes between two looks at it, however fast the machine is.
HOG = """python3 -c 'import time
held = [b"x" * (100 << 20)]
time.sleep(2)
while True: held.append(b"x" * (10 << 20))'"""
DOUBT = "was killed for lack of memory meanwhile"


class Confined(Node):
    def inside(self, *words):
        return ["sh", "-ec", 'echo 0 >$0/cgroup.procs; exec "$@"', str(self.group), *words]


@pytest.fixture
def node(new_cluster):
    own = [line.split(":")[2] for line in Path("/proc/self/cgroup").read_text().splitlines() if ":memory:" in line]
    if not own:
        pytest.skip("needs the memory controller of cgroup v1")
    # The build may be in a folder that only root can enter.
    spare = new_cluster(1)
    programs = stand_ins.copy_programs(spare.programs, spare.directory)
    cluster = new_cluster(1, "--sandbox=none", "--cores=3", programs=programs, user=pwd.getpwnam("nobody"), directory=spare.directory)
    confined = Confined(cluster, 0)
    confined.flags, confined.group = cluster.nodes[0].flags, Path(f"/sys/fs/cgroup/memory{own[0]}/shared-{os.getpid()}")
    cluster.nodes = [confined]
    confined.group.mkdir()
    try:
        (confined.group / "memory.limit_in_bytes").write_text("500M")
        (confined.group / "memory.swappiness").write_text("0")
        with cluster:
            yield confined
    finally:
        until("the cgroup is removed", lambda: confined.group.rmdir() or True)


def scatter(node, leaf, *flags, stdin=""):
    return node.client.attempt("scatter", "--name=j", "--retries=0", f"--env=DIRECTORY={node.cluster.directory}", "--leaf", leaf, *flags, stdin=stdin)


def errors(node):
    return [(shard["error"] or "").split(":")[0] for shard in node.client.json("gather", "shards", "j")["shards"]]


@pytest.mark.parametrize(("hog", "flags"), [
    (f"({HOG})", []),
    (f"{HOG} | wc -c", ["--no-strict"]),
    (f"{HOG} 2>&- | wc -c", ["--no-strict", "--shell=bash"]),
    (f"{HOG} | false", []),
], ids=["alone", "sh pipe", "silent bash pipe", "strict pipe"])
def test_only_the_shard_that_outgrows_the_cgroup_fails(node, hog, flags):
    leaf = f"""touch $DIRECTORY/began$COTERIE_SHARD
        if [ $COTERIE_SHARD = 1 ]; then
            trap 'touch $DIRECTORY/over' EXIT
            until [ -e $DIRECTORY/began0 -a -e $DIRECTORY/began2 ]; do sleep 0.05; done
            {hog}
        else
            echo 'Killed in action: 12' >&2
            until [ -e $DIRECTORY/over ]; do sleep 0.05; done; echo result $COTERIE_SHARD
        fi"""
    done = scatter(node, leaf, "--index=3", "--parallel=3", *flags)
    assert (done.returncode, done.stdout, errors(node)) == (7, "result 0\nresult 2\n", ["", "out of memory", ""]), done.stderr


def kill_another_program(node):
    """Lets a program of the owner's outgrow the cgroup. The kernel would kill the commands first, which ask for that."""
    for process in (node.group / "cgroup.procs").read_text().split():
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            Path(f"/proc/{process}/oom_score_adj").write_text("0")
    assert subprocess.run(node.inside("sh", "-c", "exec " + HOG), timeout=TIMEOUT, check=False).returncode == -signal.SIGKILL


@pytest.mark.parametrize("flags", [[], ["--stream-leaf"]], ids=["command", "stream leaf"])
def test_a_result_outlasts_the_kill_of_another_program_but_is_not_reused(node, flags):
    directory = node.cluster.directory
    os.mkfifo(directory / "gate")
    (directory / "gate").chmod(0o666)
    leaf = "while read line; do [ -e $DIRECTORY/over ] || read go <$DIRECTORY/gate; echo $line; done"
    scatter(node, leaf, "--detach", "--cache", *flags, stdin="result\n")
    with open(directory / "gate", "w") as gate:
        kill_another_program(node)
        (directory / "over").touch()
        gate.write("go\n")
    done = node.client.attempt("gather", "attach", "j")
    assert (done.returncode, done.stdout) == (0, "result\n") and DOUBT in done.stderr, done.stderr
    again = scatter(node, leaf, "--cache", "--name=again", *flags, stdin="result\n")
    assert again.stdout == "result\n" and DOUBT not in again.stderr and ran(node.client, "again") == 1


@pytest.mark.parametrize("rules", ["--strict", "--no-strict"])
def test_a_stream_leaf_with_a_killed_stage_gives_no_answer(node, rules):
    leaf = f"while read n; do if [ $n = 2 ]; then {HOG} 2>&- | wc -c; else echo $n; fi; done"
    done = scatter(node, leaf, rules, "--stream-leaf", "--shell=bash", "--parallel=1", stdin="1\n2\n3\n")
    assert (done.stdout, errors(node)) == ("1\n3\n", ["", "out of memory", ""]), done.stderr


def test_a_command_is_the_first_choice_of_the_kernel_from_its_start(node):
    """A child that it forked before that would be spared, and its sound neighbours would be killed instead."""
    done = scatter(node, "cat /proc/self/oom_score_adj; :", "--index=1000", "--parallel=3")
    assert done.stdout.split() == ["1000"] * 1000, done.stderr
