"""The hosts of the checks of lasting and passing faults, and the ways to place work on them and to ask them."""

import contextlib
import itertools
import json
import os
import shutil
import socket
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from cluster import Client, Cluster, is_ready, until
from host_faults import loop_disk
from link_faults import LARGE, dropping, send_single_packets

#: A single bad link lies between the victim and its peer. The order of the nodes' ids is random.
VICTIM, PEER, THIRD = "h1", "h2", "h3"
#: Names the directory in which a failed case leaves its logs.
EVIDENCE_VARIABLE = "COTERIE_EVIDENCE"


def listed(status: Any, *kinds: str) -> list[Any]:
    """The problems and notices of these kinds. `status` is None if the node did not answer."""
    items = status["problems"]["items"] + status["problems"]["notices"]["items"] if status else []
    return [item for item in items if item["kind"] in kinds]


class LastingCluster(Cluster):
    """`with_disk` gives the victim a `loop_disk`. With `small_packets`, no link ever carries a large packet, nor does the client's."""

    def __init__(self, programs: Path, *flags: str, count: int = 3, http: bool = False, keep_pods: bool = False,
                 with_disk: bool = False, small_packets: bool = False) -> None:
        # A busy disk would cause elections of its own. With one core each, every node gets a leaf of a job.
        super().__init__(programs, count, "--cores", "1", *flags, hosts=True, http=http, keep_pods=keep_pods, tmpfs="2g")
        self.with_disk, self.small_packets = with_disk, small_packets
        self.evidence = Path(path) if (path := os.environ.get(EVIDENCE_VARIABLE)) else None
        self.cleanup.callback(self.keep_logs)

    def prepare(self) -> None:
        send_single_packets(self)
        if self.with_disk:
            self.cleanup.enter_context(loop_disk(self[VICTIM].data))
        if self.small_packets:
            self.cleanup.enter_context(dropping(self, itertools.permutations([*self.names, "switch"], 2), LARGE))

    def __exit__(self, *details: Any) -> None:
        try:
            if isinstance(details[1], Exception):
                self.describe("at-the-end")
        finally:
            super().__exit__(*details)

    def keep_logs(self) -> None:
        if self.evidence:
            for log in self.directory.glob("*.log"):
                shutil.copy(log, self.evidence)

    def describe(self, moment: str) -> None:
        """Writes what each node shows to MOMENT.log."""
        with open(self.directory / f"{moment}.log", "w") as log:
            for node, command in itertools.product(self.nodes, ("--json status", "status", "get pods -o wide", "gather list")):
                print(f"{node.name}$ coterie {command}", file=log)
                with contextlib.suppress(subprocess.TimeoutExpired):
                    done = node.client.attempt("--timeout", "1s", *command.split(), seconds=5)
                    print(done.stdout + done.stderr, file=log)

    @property
    def remote(self) -> Client:
        """A client on the bridge that knows all addresses, the victim's first."""
        return Client(self.programs, self.directory, ",".join(node.address for node in self.nodes), self.inside("switch"))

    def connect(self, name: str, address: tuple[str, int], seconds: float) -> socket.socket:
        """Connects from within a host, so that only Coterie's own connections cross the bad links."""
        with ThreadPoolExecutor(1, initializer=self.enter_host, initargs=(name,)) as pool:
            return pool.submit(socket.create_connection, address, seconds).result()

    def status(self, name: str = THIRD) -> Any:
        return self[name].client.ask("status")

    def lead(self, name: str) -> None:
        def leads() -> bool:
            self[name].client.ask("transfer", name)
            return self.leader() == name

        until(f"{name} leads", leads)

    def apply(self, version: str, kind: str, name: str, spec: dict[str, Any]) -> None:
        manifest = {"apiVersion": version, "kind": kind, "metadata": {"name": name}, "spec": spec}
        until(f"{name} is applied", lambda: self.client().run("apply", "-f", "-", stdin=json.dumps(manifest)))

    def pods(self, prefix: str = "") -> list[Any]:
        return [pod for pod in self[THIRD].client.json("get", "pods")["items"] if pod["metadata"]["name"].startswith(prefix)]

    def await_pods(self, prefix: str, *names: str) -> None:
        until(f"{prefix} is ready on {', '.join(names)}", lambda: {pod["spec"]["nodeName"] for pod in self.pods(prefix) if is_ready(pod)} == {*names})

    @contextlib.contextmanager
    def placing_on(self, name: str) -> Iterator[None]:
        """Meanwhile, new pods go to this node. Unlike a selector, that lets them move later."""
        for other in self.others(name):
            self.client().run("cordon", other)
        yield
        for other in self.others(name):
            self.client().run("uncordon", other)
