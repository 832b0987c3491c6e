"""Runs `coterie ssh-relay` for a cluster of `up --hosts`: to start its relay, or to renew the owner's login."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sysconfig
import threading
import time
from concurrent.futures import Future

from .._errors import CoterieError
from ._discovery import Hosts
from ._wait_limit import NoHostReached
from ._watch import Watch, in_background

#: Allows for ssh's prompts.
_COMMAND_SECONDS = 600
#: For this long, the outcome of a renewal also stands for further refusals.
RENEWED_SECONDS = 10.0


class SSH:
    """Threads share each run of the program. A run continues if they give up, so that a later request finds it done."""

    def __init__(self, hosts: Hosts) -> None:
        self.hosts, self.hint = hosts, hosts.hint
        self._lock = threading.Lock()
        #: By its options, the last run's error and when it ended.
        self._runs: dict[tuple[str, ...], Future[tuple[CoterieError | None, float]]] = {}

    def start_relay(self, watch: Watch) -> None:
        """Starts the relay, unless other nodes can be reached directly."""
        if error := self._outcome((), 0, watch):
            raise CoterieError("noCluster", error.message, error.hint)

    def renew(self, refusal: CoterieError, watch: Watch) -> None:
        """Makes the login's key valid again."""
        if error := self._outcome(("--renew",), RENEWED_SECONDS, watch):
            raise CoterieError("notAllowed", f"{refusal.message}; {error.message}", error.hint or self.hint) from None

    def _outcome(self, options: tuple[str, ...], valid_seconds: float, watch: Watch) -> CoterieError | None:
        def is_outdated(error: CoterieError | None, ended_at: float) -> bool:
            return time.monotonic() - ended_at >= (0 if error and error.code == "unavailable" else valid_seconds)

        with self._lock:
            run = self._runs.get(options)
            if not run or run.done() and is_outdated(*run.result()):
                run = self._runs[options] = in_background(lambda: (self._run(options), time.monotonic()))
        error, _ = watch.result(run)
        if error and error.code == "unavailable":
            raise NoHostReached("noCluster", error.message, error.hint)
        return error

    def _run(self, options: tuple[str, ...]) -> CoterieError | None:
        path = os.pathsep.join([sysconfig.get_path("scripts"), *os.get_exec_path()])
        if not (program := self.hosts.program or shutil.which("coterie", path=path)):
            return CoterieError("failed", "cannot try ssh because the program coterie is not on the PATH")
        words = [str(program), "ssh-relay", self.hosts.name, *options, "--json"]
        try:
            done = subprocess.run(words, stdin=subprocess.DEVNULL, capture_output=True, timeout=_COMMAND_SECONDS, check=False)
        except (OSError, subprocess.TimeoutExpired) as problem:
            return CoterieError("failed", f"cannot run coterie ssh-relay: {problem}")
        if not done.returncode:
            return None
        try:
            error = json.loads(done.stdout)["error"]
            return CoterieError(error["code"], error["message"], error.get("hint"))
        except (ValueError, KeyError, TypeError):
            said = done.stderr.decode("utf-8", "replace").strip().removeprefix("coterie: ")
            return CoterieError("failed", said or f"coterie ssh-relay ended with status {done.returncode}")
