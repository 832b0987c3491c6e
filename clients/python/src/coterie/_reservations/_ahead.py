"""Lets the request that finishes a job of a loop also take the loop's next job.

The finished job is always reported at once. But nobody knows then whether the loop will go on, so the next job is reserved *ahead*,
which the queue undoes without a trace if the job is given back.
"""

from __future__ import annotations

import math
import os
import threading
from typing import Any, Generic, TypeVar

from .._connection._lease import now
from .._connection._transport import Transport
from . import _sigterm

Job = TypeVar("Job", bound=_sigterm.Held)

#: As in `coterie work`, a job waits at most this long in its worker.
_WAIT_SECONDS: float = 0.1


class JobAhead(Generic[Job]):
    """The next job of one loop."""

    def __init__(self, transport: Transport, queue: str) -> None:
        self._transport: Transport = transport
        self._queue: str = queue
        self._process: int = os.getpid()
        self._thread: int = threading.get_ident()
        #: Held while the job is given back, so that the loop's next request comes after that.
        self._lock: threading.RLock = threading.RLock()
        self._closed: threading.Event = threading.Event()
        self._job: Job | None = None
        #: The job that the loop's body works on, and when that has ended.
        self._current: Job | None = None
        self._ended_at: float = -math.inf
        #: Whether the loop came straight back after its last job. Only then is it likely to do so again.
        self._is_prompt: bool = False
        self._has_timer: bool = False

    def take(self) -> Job | None:
        if self._process != os.getpid():
            return None
        with self._lock:
            self._is_prompt = now() < self._ended_at + _WAIT_SECONDS
            self._thread, self._current, self._ended_at = threading.get_ident(), None, -math.inf
            if not self._is_prompt:
                self.give_back()
            return self._pop()

    def begin(self, job: Job) -> None:
        self._current = job

    def is_wanted_after(self, job: Job) -> bool:
        """A loop that hands its jobs to other threads asks for the next one without waiting for them."""
        is_own: bool = job is self._current and (self._process, self._thread) == (os.getpid(), threading.get_ident())
        return is_own and self._is_prompt and not self._closed.is_set()

    def ended(self, job: Job, successor: Job | None) -> None:
        if job is self._current:
            self._ended_at = now()
        if successor is None:
            return
        with self._lock:
            self._job = successor
            _waiting.add(self)
            self._transport.before_close.add(self.give_back)
            try:
                if not self._has_timer:
                    # No daemon, so that a program which ends now still gives the job back.
                    threading.Thread(target=self._limit_wait, name="coterie-job-ahead", daemon=False).start()
                    self._has_timer = True
            except RuntimeError:  # No thread can start while the interpreter exits.
                self.close()

    def give_back(self) -> None:
        if self._process != os.getpid():
            return
        with self._lock:
            if job := self._pop():
                self._ended_at = -math.inf
                with _sigterm.request():
                    job._give_back()

    def close(self) -> None:
        if self._process == os.getpid():
            self.give_back()
            self._current = None
            self._closed.set()

    def _pop(self) -> Job | None:
        job, self._job = self._job, None
        _waiting.discard(self)
        self._transport.before_close.discard(self.give_back)
        return job

    def _limit_wait(self) -> None:
        while True:
            self._closed.wait(max(0, self._ended_at + _WAIT_SECONDS - now()))
            with self._lock:
                if self._closed.is_set() or now() >= self._ended_at + _WAIT_SECONDS:
                    self.give_back()
                if self._job is None:
                    self._has_timer = False
                    return


_waiting: set[JobAhead[Any]] = set()


def give_back_ahead(queue: str) -> None:
    """Call this before any other use of a queue, so that the calling thread finds it as if nothing had been reserved ahead."""
    for ahead in list(_waiting):
        if (ahead._queue, ahead._thread) == (queue, threading.get_ident()):
            ahead.give_back()
