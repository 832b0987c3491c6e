"""A Python interpreter that stays between actions, like a notebook's."""

import json
import subprocess
from collections.abc import Callable

from bench.options import python_client
from bench.python import CLIENT, DASK_VERSION, SEARCH_PACKAGES
from bench.wide.desk import TIMEOUT, Desk
from bench.wide.meter import Meter
from cluster import REPOSITORY, Failure

ENVIRONMENT = REPOSITORY / ".build/bench-wide"
PYTHON = ENVIRONMENT / "bin/python"
KERNEL = """\
import json, sys
for _line in sys.stdin:
    out = None
    exec(json.loads(_line))
    print("\\n=", repr(out), flush=True)
"""


def install() -> None:
    packages = [*(CLIENT / "pinned.txt").read_text().split(), f"distributed=={DASK_VERSION}", *SEARCH_PACKAGES]
    subprocess.run([REPOSITORY / "scripts/lib/install-tools", ENVIRONMENT, *packages], check=True, timeout=TIMEOUT)


def add_client(desk: Desk) -> None:
    """Lets the desk's commands import the client, and makes the folder `notebook`, since a pool ships modules from where it starts."""
    desk.client.environment["PYTHONPATH"] = str(python_client(desk.programs, desk.options))
    (desk.directory / "notebook").mkdir(exist_ok=True)
    (desk.directory / "notebook/kernel.py").write_text(KERNEL)


class Notebook:
    def __init__(self, desk: Desk, meter: Meter, setup: str) -> None:
        with meter.counting():
            self.process = subprocess.Popen([*desk.client.program[:-1], PYTHON, "kernel.py"], cwd=desk.directory / "notebook",
                                            env=desk.client.environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        desk.cleanup.callback(self.process.communicate, timeout=TIMEOUT)
        self.run(setup)

    def run(self, code: str) -> str:
        """Returns what the code has assigned to `out`."""
        if self.process.poll() is None:
            print(json.dumps(code), file=self.process.stdin, flush=True)
        for line in self.process.stdout or ():
            if line.startswith("= "):
                return line[2:]
        raise Failure(f"Python has ended in: {code}")

    def action(self, code: str) -> Callable[[], str]:
        return lambda: self.run(code)
