"""The queue ambassador lends its credential only to its own user, or to its pod."""

import os
import subprocess

import pytest
from cluster import TIMEOUT, until


def ask_queue(port, uid):
    """What a process of this user gets for a request in beanstalkd's protocol."""
    script = f'exec 3<> /dev/tcp/127.0.0.1/{port} && printf "list-tube-used\\r\\n" >&3 && head -1 <&3'
    return subprocess.run(["bash", "-c", script], user=uid, capture_output=True, text=True, timeout=TIMEOUT, check=False).stdout.strip()


@pytest.mark.parametrize("pod_variable", [None, "COTERIE_POD", "KUBERNETES_SERVICE_HOST"])
def test_outside_a_pod_the_queue_ambassador_serves_only_its_user(new_cluster, pod_variable):
    own, other, port = 4241, 4242, 11400
    with new_cluster(1) as cluster:
        client, key = cluster.client(), cluster.directory / "worker.key"
        client.run("credential", "create", "--allow=queue:*", f"--file={key}")
        client.environment |= {"COTERIE_ADDRESS": cluster.nodes[0].address, "COTERIE_KEY_FILE": str(key)}
        os.chown(key, own, own)
        client.program[:0] = ["setpriv", f"--reuid={own}", f"--regid={own}", "--clear-groups"]
        client.environment |= {pod_variable: "set"} if pod_variable else {}
        with client.running("ambassador", "ambassador", "queue", "--listen", f"127.0.0.1:{port}"):
            until("the ambassador serves its user", lambda: ask_queue(port, own) == "USING default")
            assert ask_queue(port, 0) == "USING default"
            assert [ask_queue(port, other) for _ in range(2)] == ["USING default" if pod_variable else ""] * 2
        assert (cluster.directory / "ambassador.log").read_text().count(f"refused uid {other}") == (0 if pod_variable else 1)
