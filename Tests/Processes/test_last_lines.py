"""What a pod has printed is stored, also if the pod dies with its agent."""

import contextlib
import json
import os
import signal
from pathlib import Path

import hosts
import pytest
from cluster import until

#: A pod that the cluster has not yet seen running starts again, and must then print nothing.
TALKER = ("[ -e {0}/ready ] || {{ touch {0}/ready; until [ -e {0}/go ]; do sleep 0.05; done; "
          "echo last line; printf unfinished; touch {0}/printed; }}; exec sleep 999")


def is_of_talk(process):
    """The agent's trial pod may still be ending."""
    with contextlib.suppress(OSError):
        return b"/pods/talk." in Path(f"/proc/{process['pid']}/environ").read_bytes()
    return False


def parent_of(process):
    return int(Path(f"/proc/{process['pid']}/stat").read_text().rpartition(")")[2].split()[1])


@pytest.mark.parametrize("role", ["app", "init"])
@pytest.mark.parametrize("sandbox", ["namespaces", "none"])
def test_lines_that_wait_in_a_pipe_survive_the_agent(new_cluster, sandbox, role):
    with new_cluster(1, "--sandbox", sandbox) as cluster:
        client, node, marks = cluster.client(), cluster["n0"], cluster.directory / "marks"
        marks.mkdir()
        marks.chmod(0o777)
        application = {"name": "app", "image": "localhost/host", "command": ["sh", "-c", TALKER.format(marks if sandbox == "none" else "/marks")]}
        spec = {"restartPolicy": "Never", "containers": [application], "initContainers": [
            {"name": "logs", "image": "localhost/host", "restartPolicy": "Always", "command": ["coterie", "sidecar", "logs", "--to", "coterie:"]}]}
        if role == "init":
            # An init container prints before the agent has seen the pod run, as a quick application can.
            spec["initContainers"].append(application)
            spec["containers"] = [{"name": "later", "image": "localhost/host", "command": ["true"]}]
        if sandbox != "none":
            application["volumeMounts"] = [{"name": "marks", "mountPath": "/marks"}]
            spec["volumes"] = [{"name": "marks", "hostPath": {"path": str(marks)}}]
        client.run("apply", "-f", "-", stdin=json.dumps({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "talk"}, "spec": spec}))
        until("the application runs", (marks / "ready").exists)
        processes = [process for process in hosts.pod_processes(node.data / "pods") if is_of_talk(process)]
        (writer,) = [process for process in processes if parent_of(process) == node.process.pid]
        # A stopped log writer stands for one that has not had its turn yet.
        os.kill(writer["pid"], signal.SIGSTOP)
        (marks / "go").touch()
        until("the application has printed", (marks / "printed").exists)
        cluster.kill(["n0"])
        until("the pod has ended without the writer's help", lambda: not any(hosts.is_running(other) for other in processes if other != writer))
        hosts.send(writer, signal.SIGCONT)
        until("the writer has ended", lambda: not hosts.is_running(writer))
        cluster.start(["n0"])
        until("the lines are stored", lambda: client.run("logs", "--stored", "talk", "-c", "app").splitlines() == ["last line", "unfinished"], 30)
