"""The Linux namespaces that stand for one machine of scripts/check kubernetes: its processes, network, mounts and host name."""

import json
import os
import select
import signal
import subprocess
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any

PROGRAMS = os.environ.get("COTERIE_KUBERNETES_PROGRAMS", "/var/tmp/coterie-kubernetes")


class Namespaces:
    """The process id is kept in `directory`, so that a later script can use namespaces that an earlier one has left running."""

    def __init__(self, directory: Path, name: str) -> None:
        self.name: str = name
        self.directory: Path = directory
        self.programs: dict[str, subprocess.Popen[bytes]] = {}
        (directory / "log").mkdir(parents=True, exist_ok=True)

    def write(self, name: str, value: object) -> str:
        path = self.directory / name
        path.write_text(value if isinstance(value, str) else json.dumps(value, indent=1))
        return str(path)

    @property
    def pid(self) -> int | None:
        """The init process, if it runs."""
        try:
            pid = int((self.directory / "pid").read_text())
            return pid if self._is_init(pid) else None
        except (FileNotFoundError, ProcessLookupError):
            return None

    def _is_init(self, pid: int) -> bool:
        return Path(f"/proc/{pid}/cmdline").read_bytes().split(b"\0")[1:] == [bytes(self.directory), b""]

    def create(self, init: str, parent: "Namespaces | None" = None) -> None:
        """`init` reaps orphans and ignores its argument. When it ends, the kernel kills everything here and in nested namespaces."""
        words = ["unshare", "--net", "--mount", "--pid", "--uts", "--ipc", "--fork", "--kill-child", "--propagation", "private",
                 "--mount-proc", init, str(self.directory)]
        pid = self._spawn("init", parent.enter(words) if parent else words).pid
        deadline = time.monotonic() + 30
        while not self._is_init(pid):
            time.sleep(0.02)
            self.check_programs()
            if time.monotonic() > deadline:
                raise RuntimeError(f"the namespaces of {self.name}: not within 30 s; see {self.directory}/log/init")
            pid = int(Path(f"/proc/{pid}/task/{pid}/children").read_text() or pid)
        self.write("pid", pid)
        self.execute("sh", "-ec", f"hostname {self.name}; ip link set lo up")

    def enter(self, words: Sequence[str]) -> list[str]:
        if (pid := self.pid) is None:
            raise RuntimeError(f"{self.name} is powered off")
        # With --wd, the working directory would belong to the caller's mounts.
        return ["nsenter", f"--target={pid}", "--mount", "--net", "--pid", "--uts", "--ipc", "--", "env", f"--chdir={self.directory}", *words]

    def execute(self, *words: str, check: bool = True, timeout: float = 120, **options: Any) -> subprocess.CompletedProcess[str]:
        done = subprocess.run(self.enter(words), capture_output=True, text=True, timeout=timeout, check=False, **options)
        if check and done.returncode != 0:
            raise RuntimeError(f"{' '.join(words)[:300]} ended with {done.returncode} on {self.name}: {done.stderr.strip()[-2000:]}")
        return done

    def start(self, name: str, *words: str) -> None:
        self._spawn(name, self.enter(words))

    def _spawn(self, name: str, words: list[str]) -> subprocess.Popen[bytes]:
        environment = {"PATH": f"{PROGRAMS}/bin:{os.environ['PATH']}:/usr/sbin:/sbin", "HOME": str(self.directory), "LANG": "C.UTF-8"}
        with (self.directory / "log" / name).open("ab") as log:
            self.programs[name] = subprocess.Popen(words, stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=environment)
        return self.programs[name]

    def check_programs(self) -> None:
        for name, program in self.programs.items():
            if program.poll() is not None:
                last = (self.directory / "log" / name).read_text(errors="replace")[-1000:]
                raise RuntimeError(f"{name} ended with {program.returncode} on {self.name}: {last}")

    def kill(self) -> None:
        if (pid := self.pid) is not None:
            descriptor = os.pidfd_open(pid)
            try:
                signal.pidfd_send_signal(descriptor, signal.SIGKILL)
                if not select.select([descriptor], [], [], 60)[0]:
                    raise RuntimeError(f"process {pid} of {self.name} still runs 60 s after SIGKILL")
            finally:
                os.close(descriptor)
        while self.programs:
            self.programs.popitem()[1].wait(60)
