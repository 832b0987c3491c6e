"""Agents and clients of any release, on loopback addresses. Shared by the scripts that compare releases."""

import contextlib
import json
import os
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any, Self, TypeVar

REPOSITORY = Path(__file__).resolve().parents[2]
RELEASES = REPOSITORY / "testdata/releases"
TIMEOUT = 120
T = TypeVar("T")


class Failure(Exception):
    """A command or a check failed."""


def require_root() -> None:
    if os.geteuid() != 0:
        sys.exit("this script starts pods: run it as root")


def run_isolated(main: Callable[[], None], namespaces: Sequence[str] = ()) -> None:
    """Restarts this script in new network and host name namespaces and calls `main` there."""
    require_root()
    if os.environ.get("ISOLATED_PROCESS") != str(os.getpid()):
        os.environ["ISOLATED_PROCESS"] = str(os.getpid())
        os.execvp("unshare", ["unshare", "--net", "--uts", *namespaces, sys.executable, *sys.argv])
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True, timeout=TIMEOUT)
    socket.sethostname("example")
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        main()
    except (Failure, subprocess.SubprocessError) as error:
        sys.exit(f"FAILED: {error}")


def program_directory(text: str) -> Path:
    """The argparse type of a directory with the programs of one build."""
    path = Path(text).resolve()
    for name in ("coterie", "coterie-init"):
        if not os.access(path / name, os.X_OK):
            sys.exit(f"{path} has no program {name}: name the directory of a build, such as .build/debug")
    return path


def until(what: str, probe: Callable[[], T | None]) -> T:
    """Polls until `probe` returns a true value, and returns it."""
    deadline = time.monotonic() + TIMEOUT
    reason = ""
    while time.monotonic() < deadline:
        try:
            if value := probe():
                return value
        except (Failure, OSError) as error:
            reason = f": {error}"
        time.sleep(0.2)
    raise Failure(f"not within {TIMEOUT} s: {what}{reason}")


class Client:
    """The command line of one build. It uses `directory` as its home and ignores the caller's environment."""

    def __init__(self, programs: Path, directory: Path, address: str = "") -> None:
        self.programs = programs
        self.directory = directory
        self.environment = {"PATH": f"{programs}:/usr/sbin:/usr/bin:/sbin:/bin", "HOME": str(directory)}
        if address:
            self.environment |= {"COTERIE_ADDRESS": address, "COTERIE_KEY_FILE": str(directory / "cluster.key")}

    def run(self, *words: str, stdin: str = "", code: int = 0) -> str:
        done = subprocess.run(
            [self.programs / "coterie", *words],
            input=stdin, capture_output=True, encoding="utf-8", errors="surrogateescape",
            env=self.environment, cwd=self.directory, timeout=TIMEOUT, check=False,
        )
        if done.returncode != code:
            raise Failure(f"{self.programs}/coterie {' '.join(words)} exited with {done.returncode}: {done.stderr}")
        return done.stdout

    def json(self, *words: str, stdin: str = "", code: int = 0) -> Any:
        return json.loads(self.run("--json", *words, stdin=stdin, code=code))

    def start(self, name: str, *words: str, stdin: int = subprocess.DEVNULL) -> subprocess.Popen[bytes]:
        """Starts a command that writes NAME.out and appends its errors to NAME.log."""
        with open(self.directory / f"{name}.out", "wb") as out, open(self.directory / f"{name}.log", "ab") as log:
            return subprocess.Popen(
                [self.programs / "coterie", *words],
                stdin=stdin, stdout=out, stderr=log,
                env=self.environment, cwd=self.directory, start_new_session=True,
            )

    @contextlib.contextmanager
    def running(self, name: str, *words: str, stdin: int = subprocess.DEVNULL) -> Iterator[subprocess.Popen[bytes]]:
        process = self.start(name, *words, stdin=stdin)
        try:
            yield process
        finally:
            stop(process, signal.SIGINT)

    def first_document(self, name: str) -> Any:
        """Waits for the first line of NAME.out."""
        path = self.directory / f"{name}.out"
        until(f"{name} prints a line", lambda: "\n" in path.read_text())
        return json.loads(path.read_text().splitlines()[0])


def stop(process: subprocess.Popen[bytes], number: signal.Signals) -> None:
    process.send_signal(number)
    try:
        process.wait(TIMEOUT)
    except subprocess.TimeoutExpired:
        process.kill()
        raise


class Node:
    """A running agent. Leaving the `with` block stops it and its pods."""

    def __init__(self, programs: Path, directory: Path, number: int, *flags: str) -> None:
        self.name = f"n{number}"
        self.directory = directory
        self.data = directory / self.name
        self.address = Node.address_of(number)
        self.flags = flags
        self.start(programs)

    @staticmethod
    def address_of(number: int) -> str:
        return f"127.0.0.1:{7700 + number}"

    def start(self, programs: Path) -> None:
        self.client = Client(programs, self.directory, f"unix:{self.data}/agent.sock")
        self.process = Client(programs, self.directory).start(
            self.name, "agent", "--name", self.name, "--data", str(self.data), "--bind", self.address,
            "--key", str(self.directory / "cluster.key"), *self.flags,
        )

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        stop(self.process, signal.SIGINT)


@contextlib.contextmanager
def workspace(parent: str) -> Iterator[Path]:
    """A temporary directory. After a failure, the end of each log in it is printed."""
    with tempfile.TemporaryDirectory(prefix="coterie-", dir=parent) as name:
        directory = Path(name)
        directory.chmod(0o755)
        try:
            yield directory
        except Exception:
            for log in sorted(directory.glob("*.log")):
                print(f"--- {log.name}\n{log.read_text(errors='replace')[-3000:]}", file=sys.stderr)
            raise


def is_ready(pod: Any) -> bool:
    return any(entry["type"] == "Ready" and entry["status"] == "True" for entry in pod["status"]["conditions"])
