"""Finds a node that has a program which a call has missed.

The search is a job of its own, because a worker passes a batch on by exiting. If no node has the program, the workers keep their state.
"""

from __future__ import annotations

import shlex
import threading
import time
from collections.abc import Mapping

from .._connection._transport import Transport
from .._errors import CoterieError, log
from ._feeding import discard, opening
from ._result_stream import ResultStream

_TIMEOUT_SECONDS = 30
#: After so many searches in vain, calls probably try names on purpose.
_MOST_MISSES = 8


class Programs:
    """Safe across threads."""

    def __init__(self, transport: Transport, fields: Mapping[str, object]) -> None:
        """`fields` are those of the workers' jobs."""
        self._transport, self._lock = transport, threading.Lock()
        self._fields = {
            name: value for name, value in fields.items() if name in ("nodeSelector", "env", "image") or name.startswith("here")
        }
        #: For each program that a call has missed, a node that has it.
        self._nodes: dict[str, str | None] = {}
        #: The programs for which a worker that lacks them passes its batch on.
        self.elsewhere: list[str] = []

    def find(self, program: str, lacking: str) -> str | None:
        """A node other than `lacking` that has the program. The first question about each waits for the search."""
        with self._lock:
            if program not in self._nodes and len(self._nodes) - len(self.elsewhere) < _MOST_MISSES:
                self._note(program, self._search(program))
            if self._nodes.get(program) == lacking:  # The call has another `PATH` than the search.
                self._note(program, None)
            return self._nodes.get(program)

    def _note(self, program: str, node: str | None) -> None:
        self._nodes[program] = node
        self.elsewhere = [name for name, found in self._nodes.items() if found]

    def _search(self, program: str) -> str | None:
        """The cluster moves a shard that exits with 127 until a node does better, or none is left."""
        leaf = f"command -v {shlex.quote(program)} >/dev/null || exit 127"
        deadline, result = time.monotonic() + _TIMEOUT_SECONDS, None
        try:
            # With `parallel`, the job does not wait for a free core.
            with opening(self._transport, self._fields | {"leaf": leaf, "index": 1, "parallel": 1, "strict": False}, {}) as job:
                job._transport.call("PUT", f"{job._path}/input")
                # `Job.results` would tell the user about the nodes that this job has left out.
                for result in ResultStream(self._transport, job._path, only_mine=True):
                    if result or time.monotonic() > deadline:
                        break
                discard(job)
                return result.node if result and result.ok else None
        except CoterieError as error:
            log.info("coterie: cannot find out which node has %s: %s", program, error)
            return None
