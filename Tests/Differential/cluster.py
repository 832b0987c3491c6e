"""Three agents, each with its data on a tmpfs, and plain requests to their HTTP API."""

import contextlib
import http.client
import json
import signal
import time
from dataclasses import dataclass
from pathlib import Path

import hosts
from lib import stand_ins
from lib.cluster import TIMEOUT, Cluster, Failure, Node, until

NUMBERS = range(3)
HTTP_PORTS = [7800 + number for number in NUMBERS]
STREAM_PORTS = [7700 + number for number in NUMBERS]
DISK_SIZE = "2g"
FIRST_GROUP = 53_000
#: The directory below the cluster's for jobs with `here`, their account, and the second credential, which is bound to it.
SHARED, ACCOUNT, ACCOUNT_KEY = "shared", "differential", "account.key"


class Refusal(Exception):
    """The cluster has answered with an error."""


class Agent(Node):
    """Runs with a group id of its own, by which a partition tells its packets from those of other agents on loopback."""

    def __init__(self, cluster, number, flags):
        super().__init__(cluster, number)
        self.group, self.port, self.flags = FIRST_GROUP + number, STREAM_PORTS[number], flags

    def inside(self, *words):
        return ["setpriv", f"--regid={self.group}", "--clear-groups", *words]


@dataclass
class Site:
    """What a process needs to use the cluster."""

    programs: Path
    directory: Path
    python_client: Path
    swift_driver: Path
    #: The options of the table that the programs do not have, because they are of the previous release.
    unknown_options: frozenset
    #: A directory that leaves can read. Each case has its gates below it.
    gates: Path
    key_name: str = "cluster.key"
    is_like_ssh: bool = False

    @property
    def key_file(self):
        return self.directory / self.key_name

    @property
    def token(self):
        return self.key_file.read_text().strip()

    @property
    def environment(self):
        return {"PATH": "/usr/local/bin:/usr/bin:/bin", "HOME": str(self.directory), "LANG": "C.UTF-8", "GIT_CONFIG_NOSYSTEM": "1"}

    def request(self, method, path, body=b"", headers=None, ports=HTTP_PORTS):
        """Returns the body and the headers of the answer. Repeats the request at the next node, as the manual says."""
        deadline = time.monotonic() + TIMEOUT
        while time.monotonic() < deadline:
            for port in ports:
                with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=TIMEOUT)) as connection:
                    try:
                        connection.request(method, path, body, {"Authorization": f"Bearer {self.token}", **(headers or {})})
                        response = connection.getresponse()
                        answer = response.read()
                    except (OSError, http.client.HTTPException) as error:
                        reason = error
                        continue
                if response.status < 300:
                    return answer, response.headers
                reason = f"{method} {path}: {response.status} {answer.decode(errors='replace').strip()}"
                if response.status not in (503, 504):
                    raise Refusal(reason)
            time.sleep(0.1)
        raise Failure(f"no node serves the request: {reason}")

    def jobs(self):
        return json.loads(self.request("GET", "/v1/gathers")[0])["gathers"]

    def get(self, name, part=""):
        return json.loads(self.request("GET", f"/v1/gathers/{name}/{part}".rstrip("/"))[0])

    def root_node(self, name):
        return until("the root is reported as running", lambda: self.get(name).get("podNodes", {}).get(f"gather-{name}-root"))

    def kill_root(self, name):
        for process in hosts.pod_processes(self.directory / self.root_node(name)):
            with contextlib.suppress(OSError):
                if f"/gather-{name}-root".encode() in Path(f"/proc/{process['pid']}/environ").read_bytes():
                    hosts.send(process, signal.SIGKILL)

    def remove_job(self, name):
        with contextlib.suppress(Refusal):
            try:
                self.request("DELETE", f"/v1/gathers/{name}")
            except Refusal:
                self.request("POST", f"/v1/gathers/{name}/cancel")
                self.request("DELETE", f"/v1/gathers/{name}")


def await_health(nodes):
    nodes[0].cluster.await_agreement()
    until("all nodes serve HTTP", lambda: all(is_ready(port) for port in HTTP_PORTS))


def upgrade(nodes, programs):
    """Restarts one node after the other with these programs, and waits for their feature level."""
    cluster = nodes[0].cluster
    for node in nodes:
        cluster.kill([node.name], with_pods=True)
        node.programs = programs
        cluster.start([node.name])
        await_health(nodes)
    cluster.await_level()


def is_ready(port):
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=TIMEOUT)) as connection:
        connection.request("GET", "/readyz")
        return connection.getresponse().status == 200


def mount_gates():
    """Pods have their own /tmp and /var/tmp, so this covers an empty directory in the test's mount namespace."""
    for path in map(Path, ("/srv", "/media", "/mnt", "/opt")):
        if path.is_dir() and not any(path.iterdir()):
            hosts.run(["mount", "-t", "tmpfs", "-o", "mode=755", "tmpfs", str(path)])
            return path
    raise Failure("the test needs one of /srv, /media, /mnt and /opt to be an empty directory")


@contextlib.contextmanager
def running(programs, *flags):
    """Yields the directory and the nodes."""
    cluster = Cluster(programs, len(NUMBERS), *flags, http=True, tmpfs=DISK_SIZE)
    cluster.nodes = [Agent(cluster, number, node.flags) for number, node in enumerate(cluster.nodes)]
    stand_ins.add_accounts(cluster.directory, {ACCOUNT: 52001})
    (cluster.directory / SHARED).mkdir()
    cluster.flags += ["--shared-dir", str(cluster.directory / SHARED), "--cdi-dir", str(stand_ins.describe_gpus(cluster.directory))]
    with cluster:
        cluster.client().run("credential", "create", "--role", "runner", "--account", ACCOUNT, "--file", str(cluster.directory / ACCOUNT_KEY))
        await_health(cluster.nodes)
        yield cluster.directory, cluster.nodes
