"""Gives workers different process ids, from which programs derive seeds and file names.

Each pod numbers its processes from 1, so all workers would have the same id. Instead, each batch carries a ticket. A worker that
starts a process for the batch uses up ids until the next one fits that ticket.
"""

from __future__ import annotations

import _thread
import itertools
import os
import queue
from collections import deque

from .._protocol import POD_PROGRAMS

#: The lowest ticket. It is above the ids that a pod uses up before its first call.
_FIRST = 32
#: An id fits a ticket if it exceeds it by a multiple of this. Using up an id takes about 40 µs.
_PERIOD = 1024
#: Each worker keeps one ticket, and its unanswered batches hold others, so there are at least this many for each.
_TICKETS_PER_WORKER = 8
_ATTEMPTS = 3


class Tickets:
    """Hands out tickets in the client, and reuses those for which no process was started. Safe across threads."""

    def __init__(self) -> None:
        self._unused: deque[int] = deque()
        self._numbers = itertools.count()

    def take(self, workers: int) -> int:
        try:
            return self._unused.pop()
        except IndexError:
            return _FIRST + next(self._numbers) % max(_PERIOD, _TICKETS_PER_WORKER * workers)

    def give_back(self, ticket: int) -> None:
        self._unused.append(ticket)


#: All executors share the tickets, so that a later one does not repeat the seeds of an earlier one.
tickets = Tickets()


def _fits(pid: int, ticket: int) -> bool:
    return pid >= ticket and (pid - ticket) % _PERIOD == 0


def _advance(ticket: int) -> None:
    """Uses up ids until the next fits the ticket. Starting threads is the cheapest way to do so without privileges."""
    ids: queue.SimpleQueue[int] = queue.SimpleQueue()
    for _ in range(ticket + 2 * _PERIOD):
        _thread.start_new_thread(lambda: ids.put(_thread.get_native_id()), ())
        if _fits(ids.get() + 1, ticket):
            return


def fork(ticket: int | None) -> int:
    """Like `os.fork`. The batches of a durable map have no ticket, so the leaf's number, which ends its host name, stands in."""
    if not os.path.isdir(POD_PROGRAMS):
        return os.fork()
    if ticket is None:
        leaf = os.uname().nodename.rpartition("-")[2]
        ticket = _FIRST + (int(leaf) if leaf.isdigit() else 0)
    for _ in range(_ATTEMPTS):
        _advance(ticket)
        pid = os.fork()
        if _fits(pid or os.getpid(), ticket):
            return pid
        # Another process of the pod has taken the id.
        if pid == 0:
            os._exit(0)
        os.waitpid(pid, 0)
    return os.fork()
