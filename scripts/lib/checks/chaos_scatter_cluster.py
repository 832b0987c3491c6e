"""What the checks of scatter jobs add to three hosts: their roots, and their content stores."""

import contextlib
import json
import re
import shutil
import socket
import subprocess
from collections import Counter
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from cluster import BRIDGE_IP, Cluster, Failure, until

# On the bridge, so that leaves reach it during a partition too.
CHECKER = (BRIDGE_IP, 7000)


class ScatterCluster(Cluster):
    def __init__(self, programs: Path, directory: Path | None = None) -> None:
        super().__init__(programs, hosts=True, keep_pods=True, directory=directory)

    def attempt(self, *words: str, through: Sequence[str] = ()) -> subprocess.CompletedProcess[str]:
        return self.client(through).attempt(*words)

    def ask(self, *words: str, through: Sequence[str] = ()) -> Any:
        """Repeats a query until it is answered."""
        return until(f"an answer to {' '.join(words)}", lambda: self.client(through).json(*words))

    def listen(self) -> socket.socket:
        """A listener at CHECKER. Only a temporary thread enters the bridge's namespace."""
        def enter_and_listen() -> socket.socket:
            self.enter_bridge()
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

    def stored(self, name: str) -> set[str]:
        """The files of the node's content store, as JOB_KEY/DIGEST."""
        files: set[str] = set()
        for folder in self[name].data.glob("content/*/"):
            with contextlib.suppress(FileNotFoundError):
                files |= {f"{folder.name}/{file.name}" for file in folder.iterdir() if not file.name.startswith(".")}
        return files

    def wipe(self, name: str) -> set[str]:
        """Empties the disk of a host that is down, and returns what it had stored."""
        lost = self.stored(name)
        shutil.rmtree(self[name].data)
        self[name].data.mkdir(mode=0o700)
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
