"""A new agent and the pods that the last one has left."""

import json
import socket
import struct

from cluster import TIMEOUT, until

#: From Sources/Pods/coterie-init/init.h.
SHUTDOWN, HELLO, ACCOUNTED = 7, 69, 71
POD = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "old"},
       "spec": {"containers": [{"name": "app", "image": "localhost/host", "command": ["sleep", "600"]}]}}


def test_a_pod_of_an_outdated_protocol_is_restarted(new_cluster, monkeypatch):
    with new_cluster(1, keep_pods=True) as cluster, socket.socket(socket.AF_UNIX) as listener:
        client = cluster.client()
        client.run("apply", "--wait", "-f", "-", stdin=json.dumps(POD))
        cluster.kill(["n0"], with_pods=True)
        # The test takes the place of the pod's coterie-init. The socket's whole path may be too long.
        (path,) = (cluster["n0"].data / "pods").glob("old.*/init.sock")
        path.unlink()
        with monkeypatch.context() as patch:
            patch.chdir(path.parent)
            listener.bind(path.name)
        listener.listen()
        listener.settimeout(TIMEOUT)
        cluster["n0"].start()
        with listener.accept()[0] as agent:
            agent.settimeout(TIMEOUT)
            agent.sendall(struct.pack("<IBBI", 6, HELLO, 0, 5) + struct.pack("<IBBI", 6, ACCOUNTED, 0, 0))
            assert agent.recv(6) == struct.pack("<IBB", 2, SHUTDOWN, 0)
        until("the pod runs again", lambda: client.attempt("exec", "old", "--", "true").returncode == 0)
        assert "the pod old is restarted, because its coterie-init is too old" in (cluster.directory / "n0.log").read_text()
