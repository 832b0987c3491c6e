"""The queue ambassador lends its credential only to its own user, or to its pod. In a pod, its clients outlast the agent."""

import concurrent.futures
import contextlib
import json
import os
import signal
import socket
import subprocess
import threading

import pytest
from cluster import TIMEOUT, until

PORT = 11400


class Connection(contextlib.ExitStack):
    """A client of beanstalkd's protocol that never reconnects."""

    def __init__(self, port=PORT):
        super().__init__()
        self.socket = self.enter_context(socket.create_connection(("127.0.0.1", port), TIMEOUT))
        self.reader = self.enter_context(self.socket.makefile("r", encoding="latin-1", newline="\r\n"))

    def send(self, *lines):
        self.socket.sendall("".join(f"{line}\r\n" for line in lines).encode("latin-1"))

    def reply(self):
        """The reply's line, followed by its body if it has one."""
        line = self.reader.readline().strip()
        return f"{line} {self.reader.readline()[:-2]}" if line.startswith(("RESERVED", "FOUND", "OK")) else line

    def ask(self, *lines):
        self.send(*lines)
        return self.reply()


def start_pod(cluster, allow="queue:mail:put,queue:mail:work,queue:mail:stats"):
    """Starts the pod `mailer` on n0. It has the test's network, so that the test can be its application."""
    cluster.client().run("apply", "--wait", "-f", "-", stdin=json.dumps({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "mailer", "annotations": {"coterie.internal/allow": allow}},
        "spec": {"hostNetwork": True, "terminationGracePeriodSeconds": 1, "nodeSelector": {"kubernetes.io/hostname": "n0"},
                 "initContainers": [{"name": "queue", "image": "localhost/host", "restartPolicy": "Always",
                                     "command": ["coterie", "ambassador", "queue", "--listen", f"127.0.0.1:{PORT}"]}],
                 "containers": [{"name": "app", "image": "localhost/host", "command": ["sleep", "999"]}]}}))


def states(client):
    return {job["id"]: job["state"] for job in client.json("queue", "jobs", "mail")["jobs"]}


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


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGKILL])
def test_clients_in_a_pod_keep_their_tubes_and_jobs_while_the_agent_restarts(new_cluster, number):
    with new_cluster(1, keep_pods=True) as cluster:
        client = cluster.client()
        start_pod(cluster)
        with Connection() as busy, Connection() as waiting, Connection() as producer:
            assert [busy.ask("watch mail"), waiting.ask("watch mail"), producer.ask("use mail")] == ["WATCHING 2", "WATCHING 2", "USING mail"]
            assert producer.ask("put 1 0 600 3", "one") == "INSERTED 1"
            assert busy.ask("reserve") == "RESERVED 1 3 one"
            waiting.send("reserve")
            until("the reserve waits", lambda: "current-waiting: 1\n" in producer.ask("stats-tube mail"))
            cluster.kill(["n0"], number)
            producer.send("put 1 0 600 3", "two")
            cluster.start(["n0"])
            assert producer.reply() == "INSERTED 2"
            assert waiting.reply() == "RESERVED 2 3 two"
            until("the node counts the watchers again", lambda: "current-watching: 2\n" in producer.ask("stats-tube mail"))
            assert client.run("queue", "jobs", "mail").count("mailer") == 2
            assert "reserves: 1\n" in busy.ask("stats-job 1")
            assert [busy.ask("touch 1"), busy.ask("delete 1"), waiting.ask("bury 2 1")] == ["TOUCHED", "DELETED", "BURIED"]
            assert states(client) == {2: "buried"}


def test_restarts_amid_commands_double_no_put_and_no_job(new_cluster):
    enough, finished = threading.Event(), []

    def produce():
        with Connection() as producer:
            producer.ask("use mail")
            count = 0
            while not enough.is_set():
                count += 1
                assert producer.ask("put 1 0 600 6", f"{count:06}") == f"INSERTED {count}"
            producer.ask("put 2 0 600 3", "end")
            return count

    def work():
        with Connection() as worker:
            worker.ask("watch mail")
            while (job := worker.ask("reserve").split())[3] != "end":
                assert worker.ask(f"delete {job[1]}") == "DELETED"
                finished.append(int(job[3]))

    with concurrent.futures.ThreadPoolExecutor() as pool, new_cluster(3, keep_pods=True) as cluster:
        start_pod(cluster)
        producer, worker = pool.submit(produce), pool.submit(work)
        try:
            for number in (signal.SIGKILL, signal.SIGTERM, signal.SIGKILL):
                goal = len(finished) + 20
                until("jobs are finished", lambda goal=goal: len(finished) > goal or producer.done() or worker.done())
                cluster.kill(["n0"], number)
                cluster.start(["n0"])
        finally:
            enough.set()
        count = producer.result(TIMEOUT)
        worker.result(TIMEOUT)
        assert sorted(finished) == list(range(1, count + 1))


def test_jobs_return_with_their_own_connection_and_with_the_pod(new_cluster):
    with new_cluster(1, keep_pods=True) as cluster:
        client = cluster.client()
        start_pod(cluster)
        # A counted attempt then shows as a burial. The first attempts of a client with several jobs do not count.
        client.run("queue", "set", "mail", "max-attempts=1")
        client.run("queue", "put", "mail", "--lines", "--ttr", "10m", stdin="a\nb\nc\nd\n")
        with Connection() as first, Connection() as second, Connection() as third:
            for job, worker in enumerate([first, second, second, third], 1):
                assert worker.ask(f"reserve-job {job}").startswith(f"RESERVED {job} ")
            first.close()
            until("the first job is back", lambda: states(client) == {1: "buried", 2: "reserved", 3: "reserved", 4: "reserved"})
            cluster.kill(["n0"])
            second.close()
            cluster.start(["n0"])
            until("the next two are back", lambda: states(client) == {1: "buried", 2: "ready", 3: "ready", 4: "reserved"})
            client.run("delete", "pod", "mailer")
            until("the last is back", lambda: states(client) == {1: "buried", 2: "ready", 3: "ready", 4: "buried"})


def test_a_pod_gets_the_replies_of_the_queue_port(new_cluster):
    reads = ["peek 1", "peek 9", "peek-ready", "peek-buried", "stats-tube mail", "stats-tube idle", "stats-tube none", "list-tubes"]
    with new_cluster(1) as cluster:
        start_pod(cluster, allow="queue:*")
        with Connection() as pod, Connection(cluster["n0"].queue_port) as direct:
            assert [pod.ask("use mail"), pod.ask("watch idle"), direct.ask("use mail")] == ["USING mail", "WATCHING 2", "USING mail"]
            assert pod.ask("put 1 0 60 2", "\xff\x00") == "INSERTED 1"
            assert [pod.ask(line) for line in reads] == [direct.ask(line) for line in reads]
            assert pod.ask("put 1 0 60 70000", "x" * 70000) == "JOB_TOO_BIG"
            cluster.client().run("queue", "set", "mail", "job-size=2000000")
            assert pod.ask("put 1 0 60 2000000", "x" * 2000000) == "INSERTED 2"
            assert pod.ask("reserve-with-timeout 1") == "TIMED_OUT"
            assert "cmd-watch: 1\n" in direct.ask("stats")
