"""A user's shell on a fresh system, for the acceptance checks."""

import subprocess
import time

from fresh_system import Failure, System

COMMAND_TIMEOUT = 120
WAIT_TIMEOUT = 60
# Not on the system's overlay file system, which cannot hold the overlays of containers.
HOME = "/tmp/home"


class Host:
    def __init__(self, system: System, user: str = "root") -> None:
        self.system = system
        self.shell = ["setpriv", "--reuid", user, "--regid", user, "--init-groups", "env", f"HOME={HOME}", f"USER={user}",
                      f"LOGNAME={user}", "bash", "-c"]
        system.check(f"install -d -o {user} {HOME}")

    def run(self, command: str, text: str = "") -> str:
        """Runs a command with `text` as its input, and returns its output. The command must succeed."""
        try:
            done = self.system.run([*self.shell, command], HOME, stdin=None, input=text, capture_output=True, encoding="utf-8",
                                   errors="replace", timeout=COMMAND_TIMEOUT)
        except subprocess.TimeoutExpired:
            raise Failure(f"timeout after {COMMAND_TIMEOUT} s: {command}") from None
        if done.returncode != 0:
            raise Failure(f"exit code {done.returncode}: {command}\n{done.stdout[-2000:]}{done.stderr[-2000:]}")
        return str(done.stdout)

    def wait_for(self, expected: str, command: str) -> None:
        """Repeats a command until its output contains `expected`."""
        deadline = time.monotonic() + WAIT_TIMEOUT
        while expected not in (output := self.run(f"({command}) 2>&1 || true")):
            if time.monotonic() > deadline:
                raise Failure(f"no {expected!r} within {WAIT_TIMEOUT} s from: {command}\n{output[-2000:]}")
            time.sleep(0.2)
