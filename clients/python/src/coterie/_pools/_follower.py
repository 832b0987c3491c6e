"""Reads what the slow calls of a job print while they run."""

from __future__ import annotations

import threading
from collections.abc import Callable

from .._connection._wait_limit import GaveUp
from .._errors import CoterieError, log
from .._jobs._job import Job
from .._jobs._log_stream import LogStream
from .._replies._printing import RELAY_SECONDS, Printer

#: The longest incomplete line that is kept. One line can hold a large log record.
_LINE_BYTES = 32 << 20


def follow(job: Job, printer: Printer, is_slow: Callable[[], bool], has_ended: threading.Event) -> None:
    """Shows the output of running calls until the job has ended. That is work for the root, so only while a batch is slow."""
    while not has_ended.wait(RELAY_SECONDS):
        try:
            if is_slow():
                _read(job, printer, lambda: is_slow() and not has_ended.is_set())
        except (RuntimeError, GaveUp):
            return  # The connection or the lane has been closed.
        except CoterieError as error:
            if has_ended.is_set():
                return  # The lane has deleted its job.
            # The replies bring the output too.
            log.debug("coterie: cannot follow the output of job %s: %s", job.id, error)
            has_ended.wait(20 * RELAY_SECONDS)


def _read(job: Job, printer: Printer, is_wanted: Callable[[], bool]) -> None:
    #: The start of a line, for each attempt.
    rests: dict[tuple[int | None, int], bytes] = {}
    for chunk in LogStream(job._transport, job._path, shard=None, follow=True, running=True):
        if chunk and chunk.stream == "stderr":
            key = chunk.shard, chunk.attempt
            *lines, rest = (rests.pop(key, b"") + chunk.data).split(b"\n")
            if 0 < len(rest) <= _LINE_BYTES:
                rests[key] = rest
            for line in lines:
                printer.show_piece(line)
        if not is_wanted():
            return
