"""The Snakemake plugin, run by a stand-in account."""

import os
import signal
import subprocess
import sys
import sysconfig

import pytest
import stand_ins
from cluster import REPOSITORY, Client, isolate_mounts, until, workspace

UID = 52001
AS_USER = ["setpriv", "--reuid=alice", "--regid=alice", "--init-groups"]
#: The virtual environment's own Python may be below root's home.
PYTHON = f"/usr/bin/python{sys.version_info.major}.{sys.version_info.minor}"
SECONDS = 300

PLUGIN_TESTS = """import snakemake.common.tests
class TestWorkflows(snakemake.common.tests.TestWorkflowsLocalStorageBase):
    __test__ = True
    def get_executor(self): return "coterie"
    def get_executor_settings(self): return None
"""

WORKFLOW = r"""envvars: "SALT"
rule total:
    input: expand("parts/{n}.txt", n=["a b", "c"])
    output: "total.txt"
    shell: "cat {input:q} > {output}"
rule part:
    output: "parts/{n}.txt"
    threads: 2
    resources: mem_mib=300, runtime="1h"
    shell: "echo ${{COTERIE_NODE:-}} >> nodes; until [ -e go ]; do sleep 0.05; done; echo {wildcards.n:q} {threads} $SALT > {output:q}"
rule broken:
    output: "broken.txt"
    log: "broken.log"
    retries: 1
    shell: "echo run >> runs; echo no reference > {log}; echo on the $SALT console; exit 3"
rule endless:
    output: "endless.txt"
    resources: gpu=1
    shell: "ls /dev/nvidia[0-9] > {output}; sleep 600"
"""


def user(programs, directory, parent):
    """A client in a folder of the user's, whose Python finds Snakemake and the plugin."""
    stand_ins.add_accounts(directory, {"alice": UID})
    libraries = [sysconfig.get_path("platlib"), REPOSITORY / "clients/python/src", REPOSITORY / "clients/snakemake/src"]
    for number, library in enumerate(libraries):
        (parent / f"library{number}").mkdir(parents=True)
        subprocess.run(["mount", "--bind", "-o", "ro", library, parent / f"library{number}"], check=True, timeout=60)
    for folder in (directory / "home-alice", parent / "study", parent / "serial"):
        folder.mkdir(mode=0o700)
        os.chown(folder, UID, UID)
    client = Client(stand_ins.copy_programs(programs, directory), parent / "study", prefix=AS_USER)
    client.environment |= {"HOME": str(directory / "home-alice"), "PYTHONPATH": ":".join(map(str, sorted(parent.glob("library*"))))}
    return client


def unmount(parent):
    subprocess.run(["umount", "--lazy", *parent.glob("library*")], check=True, timeout=60)


def start(client, *words, directory=None):
    command = [*AS_USER, PYTHON, "-m", *words]
    return subprocess.Popen(command, cwd=directory or client.directory, env=client.environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)


def finish(process, code=0):
    try:
        output = process.communicate(timeout=SECONDS)[0]
    finally:
        process.kill()
    assert process.returncode == code, f"exit code {process.returncode}: {output}"
    return output


@pytest.mark.long
def test_snakemakes_own_workflows_pass(programs):
    """Snakemake's tests for executor plugins, on an ordinary user's `coterie up`."""
    isolate_mounts()
    with workspace("/tmp") as directory:
        alice = user(programs, directory, directory)
        (alice.directory / "test_plugin.py").write_text(PLUGIN_TESTS)
        try:
            alice.run("up", "--detach")
            assert "2 passed" in finish(start(alice, "pytest", "-q", "--basetemp=runs", "test_plugin.py"))
        finally:
            alice.attempt("down")
            unmount(directory)


def test_a_workflow_runs_under_a_bound_account(new_cluster, programs):
    cluster = new_cluster(3, "--cores", "2", http=True)
    isolate_mounts()
    shared = cluster.directory / "shared"
    alice = user(programs, cluster.directory, shared)
    cluster.flags += ["--shared-dir", str(shared)]
    cdi = stand_ins.describe_gpus(cluster.directory, stand_ins.DEVICES[:1])
    for node in cluster.nodes:
        node.flags += ["--cdi-dir", str(cdi)]
    with cluster:
        try:
            check_workflow(cluster, alice, shared / "serial")
        finally:
            unmount(shared)


def check_workflow(cluster, alice, serial):
    study, key = alice.directory, cluster.directory / "alice.key"
    cluster.client().run("credential", "create", "--file", str(key), "--role", "runner", "--account", "alice")
    os.chown(key, UID, UID)
    urls = ",".join(f"http://127.0.0.1:{node.http_port}" for node in cluster.nodes)
    alice.environment |= {"COTERIE_URL": urls, "COTERIE_KEY_FILE": str(key), "SALT": "se'c$ret"}
    for folder in (study, serial):
        (folder / "Snakefile").write_text(WORKFLOW)
    (serial / "go").touch()
    finish(start(alice, "snakemake", "--cores", "2", directory=serial))
    snakemake = ["snakemake", "--executor", "coterie", "--jobs", "50"]

    running = start(alice, *snakemake)
    until("a rule runs", lambda: running.poll() is not None or (study / "nodes").read_text(), SECONDS)
    if running.poll() is not None:
        finish(running)
    jobs = cluster.client().json("gather", "list")["gathers"]
    assert {job["options"]["shard-timeout"] for job in jobs} == {"1h"} and "c$ret" not in str(jobs), jobs
    leaves = [pod for pod in cluster.client().json("get", "pods")["items"] if "-leaf-" in pod["metadata"]["name"]]
    assert leaves[0]["spec"]["containers"][0]["resources"]["limits"]["cpu"] in ("2", "2000m"), leaves[0]
    cluster.kill([(study / "nodes").read_text().split()[0]])
    (study / "go").touch()
    finish(running)
    assert (study / "total.txt").read_text() == (serial / "total.txt").read_text() == "a b 2 se'c$ret\nc 2 se'c$ret\n"
    assert (study / "total.txt").owner() == "alice" and not cluster.client().json("gather", "list")["gathers"]

    output = finish(start(alice, *snakemake, "--", "broken.txt"), code=1)
    assert "no reference" in output and "on the se'c$ret console" in output and (study / "runs").read_text() == "run\n" * 2, output

    running = start(alice, *snakemake, "--", "endless.txt")
    until("the rule has a GPU", lambda: running.poll() is not None or (study / "endless.txt").read_text() == "/dev/nvidia0\n", SECONDS)
    running.send_signal(signal.SIGINT)
    output = finish(running, code=1)
    assert sorted(job["state"] for job in cluster.client().json("gather", "list")["gathers"]) == ["cancelled", "failed", "failed"], output
