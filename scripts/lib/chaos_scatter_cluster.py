"""The three hosts of `scripts/chaos --scatter`: their command line, their processes and their disks."""

import argparse
import contextlib
import ctypes
import io
import json
import re
import shutil
import signal
import socket
import subprocess
from collections import Counter
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import hosts
from release_cluster import TIMEOUT, Client, Failure, until

# On the bridge, so that leaves reach it during a partition too.
CHECKER = (hosts.NETWORK + "254", 7000)
CLONE_NEWNET = 0x40000000


class Cluster:
    def __init__(self, programs: Path, directory: Path, made: hosts.Hosts) -> None:
        self.programs = programs
        self.directory = directory
        self.made = made
        self.names: list[str] = made.names

    def others(self, name: str) -> list[str]:
        return [other for other in self.names if other != name]

    def client(self, names: Sequence[str] = ()) -> Client:
        """Uses the first of these nodes that answers; by default, of all."""
        return Client(self.programs, self.directory, ",".join(self.made.host(name)["socket"] for name in names or self.names))

    def attempt(self, *words: str, through: Sequence[str] = ()) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            [self.programs / "coterie", *words], stdin=subprocess.DEVNULL, capture_output=True, text=True,
            env=self.client(through).environment, cwd=self.directory, timeout=TIMEOUT, check=False)

    def ask(self, *words: str, through: Sequence[str] = ()) -> Any:
        """Repeats a query until it is answered."""
        return until(f"an answer to {' '.join(words)}", lambda: self.client(through).json(*words))

    def listen(self) -> socket.socket:
        """A listener at CHECKER. Only a temporary thread enters the bridge's namespace."""
        def enter_and_listen() -> socket.socket:
            with open(f"/run/netns/{self.made.switch}", "rb") as namespace:
                if ctypes.CDLL(None).setns(namespace.fileno(), CLONE_NEWNET) != 0:
                    raise Failure(f"cannot enter the network namespace {self.made.switch}")
            return socket.create_server(CHECKER, backlog=256)

        with ThreadPoolExecutor(1) as pool:
            return pool.submit(enter_and_listen).result()

    def roots(self) -> dict[str, str]:
        """The node of each job whose root runs."""
        return {
            name.removeprefix("gather-").removesuffix("-root"): pod["spec"]["nodeName"]
            for pod in self.ask("get", "pods")["items"]
            if (name := pod["metadata"]["name"]).endswith("-root") and pod["status"]["phase"] == "Running"
        }

    def events(self, name: str) -> list[Any]:
        return [json.loads(line) for line in self.client([name]).run("--json", "events").splitlines()]

    def signal_agent(self, name: str, number: signal.Signals) -> None:
        hosts.send(self.made.host(name)["agent"], number)

    def kill(self, names: Sequence[str], *, with_pods: bool) -> None:
        def pods() -> list[Any]:
            return [pod for name in names if with_pods for pod in hosts.pod_processes(self.data(name))]

        processes = [self.made.host(name)["agent"] for name in names] + pods()
        # An agent may start one more pod before it dies.
        while processes:
            for process in processes:
                hosts.send(process, signal.SIGKILL)
            if not all(hosts.await_end(process, TIMEOUT) for process in processes):
                raise Failure(f"a process of {', '.join(names)} survives SIGKILL")
            processes = pods()

    def start(self, names: Sequence[str]) -> None:
        for name in names:
            self.made.start_agent(self.made.host(name))
        for name in names:
            self.made.await_ready(self.made.host(name))

    def isolate(self, name: str) -> None:
        self.made.cut([pair for other in self.others(name) for pair in ((name, other), (other, name))])

    def heal(self) -> None:
        self.made.heal(self.names)

    def await_voters(self) -> None:
        """Waits until every node sees three living voters and a leader. A wiped node first returns as a learner."""
        def is_whole(name: str) -> bool:
            status = self.client([name]).json("status")
            return bool(status["leader"] and status["quorum"]["alive"] == status["quorum"]["voters"] == len(self.names))

        until("all nodes are voters and have a leader", lambda: all(map(is_whole, self.names)))

    def data(self, name: str) -> Path:
        return Path(self.made.host(name)["data"])

    def stored(self, name: str) -> set[str]:
        """The files of the node's content store, as JOB_KEY/DIGEST."""
        files: set[str] = set()
        for folder in self.data(name).glob("content/*/"):
            with contextlib.suppress(FileNotFoundError):
                files |= {f"{folder.name}/{file.name}" for file in folder.iterdir() if not file.name.startswith(".")}
        return files

    def wipe(self, name: str) -> set[str]:
        """Empties the disk of a host that is down, and returns what it had stored."""
        lost = self.stored(name)
        shutil.rmtree(self.data(name))
        self.data(name).mkdir(mode=0o700)
        return lost

    def needed(self, files: set[str]) -> set[str]:
        """Those of these files that the record of an existing job names.

        Others may keep a single copy: results that were never committed, and the files of a job that was deleted while their
        node was down. Jobs share the digests of their input, so a folder is recognized by a digest that no other has.
        """
        snapshot = self.directory / "records.snapshot"
        snapshot.unlink(missing_ok=True)
        self.client().run("snapshot", "save", str(snapshot))
        named = {digest.decode() for digest in re.findall(rb"(?=([0-9a-f]{64}))", snapshot.read_bytes())}
        parts = [file.partition("/")[::2] for file in files.union(*map(self.stored, self.names))]
        folders = Counter(digest for _, digest in parts)
        live = {folder for folder, digest in parts if digest in named and folders[digest] == 1}
        if not live:
            raise Failure("the snapshot names no stored file")
        return {f"{folder}/{digest}" for folder, digest in parts if folder in live and digest in named} & files

    def await_repair(self, lost: set[str]) -> None:
        """Fails unless each of these files that a job still needs gets two copies again."""
        def is_repaired() -> bool:
            copies = Counter(file for name in self.names for file in self.stored(name))
            if short := sorted(file for file in self.needed(lost) if copies[file] < 2):
                raise Failure(f"{len(short)} have fewer, such as {short[0]}")
            return True

        until("the files of the wiped disk have two copies", is_repaired)


@contextlib.contextmanager
def running_cluster(programs: Path, directory: Path) -> Iterator[Cluster]:
    """Afterwards the agents' logs are in `directory`, and the hosts are gone."""
    place = directory / "hosts"
    with contextlib.redirect_stdout(io.StringIO()):
        hosts.up(argparse.Namespace(
            count=3, binary=str(programs / "coterie"), dir=str(place), no_agents=False, tmpfs=None, keep_pods=True))
    made = hosts.Hosts.load(str(place))
    try:
        hosts.run(["ip", "-n", made.switch, "addr", "add", f"{CHECKER[0]}/24", "dev", "bridge"])
        (directory / "cluster.key").symlink_to(made.state["key"])
        cluster = Cluster(programs, directory, made)
        until("feature level 2", lambda: cluster.client().json("status")["featureLevel"]["cluster"] >= 2)
        yield cluster
    finally:
        try:
            for name in made.names:
                shutil.copy(made.host(name)["log"], directory / f"agent-{name}.log")
        finally:
            made.remove()
