"""The six patterns, with Coterie's own containers running in an image that lacks the host's libraries."""

import contextlib
import json
import shlex
import subprocess
from collections.abc import Callable, Iterator

from acceptance_host import Host
from fresh_system import Failure, System

SERVER_PACKAGES = "busybox-static dnsmasq-base redis-server socat"
SERVERS = """
dnsmasq --keep-in-foreground --no-resolv --no-hosts --bind-interfaces --listen-address=127.0.0.1 --local=/test/ \\
    --host-record=logs.example.test,127.0.0.1 &
socat -u TCP4-LISTEN:5170,bind=127.0.0.1,fork OPEN:/tmp/received,creat,append &
redis-server --bind 127.0.0.1 --port 7101 --unixsocket /tmp/redis.sock --save '' &
wait
"""
# `ask PORT TEXT` sends a request to the pod's localhost and prints the reply, with the tools that each image has.
ASK = {
    "busybox": """ask() { nc 127.0.0.1 "$1" -e sh -c 'printf "$0"; cat >&3' "$2" 3>&1; }""",
    "debian": """ask() { bash -c 'exec 3<>/dev/tcp/127.0.0.1/$0 && printf "$1" >&3 && cat <&3' "$@"; }""",
}


@contextlib.contextmanager
def servers(layers: list[str], host: Host) -> Iterator[Host]:
    """DNS, a log collector and Redis on the host's loopback. They have their own file system, so the host gains no library.
    Only DNS knows the collector's name, and only /etc/hosts that of Redis."""
    host.system.check("echo nameserver 127.0.0.1 > /etc/resolv.conf && echo 127.0.0.1 redis.example.test >> /etc/hosts")
    with System(layers) as system:
        process = subprocess.Popen(["nsenter", f"--net=/proc/{host.system.pid}/ns/net", *system.words(SERVERS)],
                                   stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL)
        peer = Host(system)
        peer.wait_for("PONG", "redis-cli -s /tmp/redis.sock ping")
        host.wait_for("127.0.0.1", "getent hosts logs.example.test")
        yield peer
    process.wait(60)


class Patterns:
    def __init__(self, host: Host, peer: Host, name: str) -> None:
        self.host, self.peer, self.name, self.image = host, peer, name, f"localhost/{name}:1"

    def checks(self) -> list[Callable[[], None]]:
        return [self.sidecar, self.ambassador, self.adapter, self.leader_election, self.work_queue, self.scatter_gather]

    def apply(self, kind: str, name: str, spec: dict[str, object], listen: str = "") -> None:
        manifest = {
            "apiVersion": "v1" if kind == "Pod" else "coterie.internal/v1alpha1", "kind": kind, "spec": spec,
            "metadata": {"name": name, "annotations": {"coterie.internal/listen": listen} if listen else {}},
        }
        self.host.run("coterie apply --wait --timeout 90s -f -", json.dumps(manifest))

    def pod(self, script: str, sidecar: str = "") -> dict[str, object]:
        """An application that runs a script and stays, with an optional sidecar. Both use the image and share /data."""
        common = {"image": self.image, "volumeMounts": [{"name": "data", "mountPath": "/data"}]}
        side = {**common, "name": "side", "restartPolicy": "Always", "command": shlex.split(sidecar)}
        return {
            "terminationGracePeriodSeconds": 1,
            "initContainers": [side] if sidecar else [],
            "containers": [{**common, "name": "app", "command": ["sh", "-c", f"{script}; exec sleep 3600"]}],
            "volumes": [{"name": "data", "emptyDir": {}}],
        }

    def ask(self, pod: str, port: int, request: str) -> str:
        return shlex.join(["coterie", "exec", pod, "-c", "app", "--", "sh", "-c", f"{ASK[self.name]}; ask {port} '{request}'"])

    def sidecar(self) -> None:
        sidecar = "coterie sidecar logs --to tcp://logs.example.test:5170 --spool /data"
        self.apply("Pod", f"sidecar-{self.name}", self.pod(f"echo a line from {self.name}", sidecar), listen="side")
        self.peer.wait_for(f"a line from {self.name}", "cat /tmp/received")

    def ambassador(self) -> None:
        name = f"ambassador-{self.name}"
        ambassador = "coterie ambassador redis --listen 127.0.0.1:6379 --master redis.example.test:7101"
        self.apply("Pod", name, self.pod("true", ambassador), listen="side=6379")
        self.host.wait_for("+OK\n+OK", self.ask(name, 6379, rf"SET {name} stored\r\nQUIT\r\n"))
        self.peer.wait_for("stored", f"redis-cli -s /tmp/redis.sock get {name}")

    def adapter(self) -> None:
        name = f"adapter-{self.name}"
        adapter = "coterie adapter --watch /data/*.csv --from csv --to logfmt --out /data/out"
        self.apply("Pod", name, self.pod(r"printf 'sensor,celsius\ncellar,12\n' > /data/in.csv", adapter))
        self.host.wait_for("sensor=cellar celsius=12", f"coterie exec {name} -c app -- sh -c 'cat /data/out/*'")

    def leader_election(self) -> None:
        # A LeaderElection's elector runs on the host's file system, so a hand-written pod with one in the image competes with it.
        name, request = f"election-{self.name}", r"GET /v1 HTTP/1.0\r\n\r\n"
        spec = self.pod("true", f"coterie elector --election {name} --listen 127.0.0.1:4040")
        self.apply("Pod", f"first-{name}", spec)
        self.host.wait_for('"leader":true', self.ask(f"first-{name}", 4040, request))
        self.apply("LeaderElection", name, {"replicas": 1, "template": {"spec": self.pod("true")}})
        self.host.wait_for('"leader":false', self.ask(f"{name}-0", 4040, request))
        self.host.run(f"coterie delete pod first-{name}")
        self.host.wait_for('"leader":true', self.ask(f"{name}-0", 4040, request))

    def work_queue(self) -> None:
        name = f"work-{self.name}"
        self.apply("WorkQueue", name, {"queue": name, "workers": 1, "image": self.image, "command": ["sed", "s/^/done: /"]})
        self.host.run(f"echo an item | coterie queue put {name}")
        self.host.wait_for("done: an item", f"coterie logs {name}-0")

    def scatter_gather(self) -> None:
        # The host has /mnt/images, so the sum also proves that the leaves and the merge ran in the image.
        add = shlex.quote("test ! -e /mnt/images && awk '{s += $1} END {print s}'")
        total = self.host.run(f"seq 1000 | coterie scatter --image {self.image} --shards 4 --leaf {add} --merge {add}")
        if total != "500500\n":
            raise Failure(f"the sum of 1 to 1000 is not {total!r}")
