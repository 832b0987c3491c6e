"""Holds shards until the test lets them go, so that a fault or a decision of the root meets a known state on any machine.

A gate is a file in the directory $GATES. The serial run has no COTERIE_NODE, and passes all gates.
"""

import contextlib
import threading
from concurrent.futures import ThreadPoolExecutor

from cluster import Refusal
from lib.cluster import Failure, until

#: What a shard writes to its standard error if it reaches a gate before the fault.
MARK = "held before the fault"
#: Defines the shell function `hold NAME`.
HOLD = (
    f'hold() {{ [ -n "$COTERIE_NODE" ] || return 0; [ -e "$GATES/struck" ] || echo {MARK} >&2; '
    'until [ -e "$GATES/$1" ] || [ -e "$GATES/all" ]; do sleep 0.1; done; }; '
)


class JobEnded(Exception):
    pass


class Gates:
    """The gates of one job, and what the cluster says about it."""

    def __init__(self, site, name):
        self.site, self.name, self.has_ended = site, name, threading.Event()

    def open(self, gate="all"):
        (self.site.gates / gate).touch()

    def until(self, what, probe):
        def look():
            if self.has_ended.is_set():
                raise JobEnded
            # The job does not exist until the client has submitted it.
            with contextlib.suppress(Refusal):
                return probe()

        return until(what, look)

    def held(self):
        """The node of each shard that waits at a gate."""
        return {shard["shard"]: shard["node"] for shard in self.site.get(self.name, "running")["shards"] if shard["stderrBytes"]}


def direct(site, name, run, script):
    """Returns what `run` and `script` return. The latter gets the gates, runs beside it, and gives None if the job ends first."""
    gates = Gates(site, name)

    def follow_script():
        try:
            return script(gates)
        except JobEnded:
            return None
        finally:
            gates.open()

    with ThreadPoolExecutor(1) as pool:
        future = pool.submit(follow_script)
        try:
            outcome = run()
        finally:
            gates.has_ended.set()
        try:
            return outcome, future.result()
        except Refusal as refusal:
            raise Failure(f"the test's own request was refused: {refusal}") from None
