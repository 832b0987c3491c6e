"""Local clusters and client processes for the tests."""

from __future__ import annotations

import contextlib
import json
import os
import signal
import subprocess
import sys
import tempfile
import textwrap
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

import coterie

CLIENT = Path(__file__).resolve().parents[1]
PROGRAMS = Path(os.environ.get("COTERIE_BINARIES") or CLIENT.parents[1] / ".build/release")
TIMEOUT = 120


def until(probe: Callable[[], object]) -> None:
    deadline = time.monotonic() + TIMEOUT
    while not probe():
        assert time.monotonic() < deadline, f"not within {TIMEOUT} s"
        time.sleep(0.05)


def write(directory: Path, files: dict[str, str]) -> None:
    for name, text in files.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(text)


class LocalCluster:
    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.environment = {"PATH": f"{PROGRAMS}:/usr/sbin:/sbin:{os.defpath}", "XDG_STATE_HOME": str(directory / "state")}
        self.environment["XDG_CACHE_HOME"] = str(directory / "cache")

    def run(self, *words: str, stdin: str = "") -> str:
        command = [str(PROGRAMS / "coterie"), *words]
        done = subprocess.run(command, input=stdin, capture_output=True, text=True, env=self.environment, timeout=TIMEOUT)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def json(self, *words: str) -> Any:
        return json.loads(self.run(*words, "--json"))

    def connect(self, name: str | None = None, token: str | None = None) -> coterie.Cluster:
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(os, "environ", self.environment)
            return coterie.connect(name, token=token)

    def token(self, role: str) -> str:
        with tempfile.TemporaryDirectory() as directory:
            self.run("credential", "create", "--role", role, "--file", f"{directory}/key")
            return Path(directory, "key").read_text()

    def kill_node(self, url: str) -> None:
        ports = json.loads((self.directory / "data/cluster.json").read_text())["ports"]
        (number,) = (number for number, (_, http, _) in enumerate(ports) if url.endswith(f":{http}"))
        os.kill(int((self.directory / f"data/node{number}/lock").read_text().split()[0]), signal.SIGKILL)

    @contextlib.contextmanager
    def start_script(self, directory: Path, text: str, library: Path = CLIENT / "src") -> Iterator[subprocess.Popen[str]]:
        """Runs a user's script, which finds the cluster by itself."""
        (directory / "main.py").write_text(textwrap.dedent(text))
        environment = self.environment | {"PYTHONPATH": str(library)}
        pipe = subprocess.PIPE
        with subprocess.Popen([sys.executable, "main.py"], cwd=directory, env=environment, stdout=pipe, stderr=pipe, text=True) as process:
            try:
                yield process
            finally:
                process.kill()

    def script(self, directory: Path, text: str, library: Path = CLIENT / "src") -> str:
        with self.start_script(directory, text, library) as process:
            output, errors = process.communicate(timeout=TIMEOUT)
        assert (process.returncode, errors) == (0, ""), errors
        return output


@contextlib.contextmanager
def local_cluster(*options: str) -> Iterator[LocalCluster]:
    sandbox = "auto" if os.geteuid() == 0 else "none"
    with tempfile.TemporaryDirectory(prefix="coterie-", dir="/tmp") as directory:
        os.chmod(directory, 0o755)
        cluster = LocalCluster(Path(directory))
        try:
            cluster.run("up", "--detach", "--name", "test", "--data", f"{directory}/data", "--sandbox", sandbox, *options)
            # The first test of a process must not meet a cluster that still lacks the newest features.
            until(lambda: (level := cluster.json("status")["featureLevel"])["cluster"] == level["node"])
            yield cluster
        finally:
            cluster.run("down", "test")
