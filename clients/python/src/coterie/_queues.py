"""Durable work queues."""

from __future__ import annotations

import base64
import contextlib
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from ._connection._transport import Transport, milliseconds, segment, waits
from ._errors import CoterieError
from ._limits import BATCH_JOBS
from ._reservations import _sigterm
from ._reservations._ahead import JobAhead, give_back_ahead
from ._reservations._reservation import Reservation, body_of

_DEFAULT_PRIORITY = 1024
_STOP_SECONDS: float = 1.0
_STATES: tuple[str, ...] = ("ready", "reserved", "delayed", "buried")


@dataclass(frozen=True)
class QueueCounts:
    """How many jobs a queue has in each state."""

    ready: int
    reserved: int
    delayed: int
    buried: int


@dataclass(frozen=True)
class QueuedJob:
    """A job as it was in its queue. Looking at it reserves nothing."""

    id: int
    #: `ready`, `reserved`, `delayed` or `buried`.
    state: str
    body: bytes
    priority: int
    #: Why its last attempt failed, in one line. None if no failure is stored.
    reason: str | None
    #: The end of that attempt's traceback, or of a command's standard error.
    error: str

    @property
    def text(self) -> str:
        return self.body.decode("utf-8", "surrogateescape")


class Queue:
    """Times are in seconds. A job with a lower `priority` is reserved first."""

    def __init__(self, transport: Transport, name: str) -> None:
        self.name = name
        self._transport, self._path = transport, f"/v1/queues/{segment(name)}"
        # The threads that take the jobs may be unable to set the handler.
        _sigterm.watch()

    def put(
        self, body: str | bytes, *, priority: int = _DEFAULT_PRIORITY, delay: float = 0, ttr: float = 60, key: str | None = None
    ) -> int:
        """Adds a job and returns its id. A job with a `key` is added only once."""
        return self._put([_job(body, priority, delay, ttr) | ({} if key is None else {"key": key})])[0]

    def put_many(self, bodies: Iterable[str | bytes], *, priority: int = _DEFAULT_PRIORITY, delay: float = 0, ttr: float = 60) -> list[int]:
        """Adds up to 1,024 jobs atomically."""
        if isinstance(bodies, str | bytes):
            raise TypeError("put_many takes a list of bodies")
        jobs = [_job(body, priority, delay, ttr) for body in BATCH_JOBS.within(bodies, "put_many")]
        return self._put(jobs) if jobs else []

    def _put(self, jobs: list[dict[str, object]]) -> list[int]:
        return [job["id"] for job in self._call("POST", "/jobs", {"jobs": jobs})["jobs"]]

    def reserve(self, timeout: float | None = None) -> Reservation:
        """Takes the next job. Raises `TimeoutError` if none comes."""
        if reservation := self._reserve(timeout, None):
            return reservation
        raise TimeoutError(f"the queue {self.name} had no job for {timeout} s")

    def jobs(self, timeout: float | None = None) -> Iterator[Reservation]:
        """Takes one job after another, until none comes for `timeout` seconds, or the program has handled a SIGTERM."""
        ahead: JobAhead[Reservation] = JobAhead(self._transport, self.name)
        signals: int = _sigterm.Counted.signals

        def is_stopped() -> bool:
            return _sigterm.Counted.signals != signals

        with _sigterm.loop(), contextlib.closing(ahead):
            while not is_stopped() and (reservation := ahead.take() or self._reserve(timeout, ahead, is_stopped)):
                if is_stopped():
                    return reservation._give_back()
                ahead.begin(reservation)
                yield reservation

    def _reserve(
        self, timeout: float | None, ahead: JobAhead[Reservation] | None, is_stopped: Callable[[], bool] = bool
    ) -> Reservation | None:
        _sigterm.watch()
        give_back_ahead(self.name)
        # A request that is broken off could lose a job that it has just got, so a loop that a signal may end asks more often.
        for seconds in waits(timeout, _STOP_SECONDS) if ahead and _sigterm.is_counted() else waits(timeout):
            if is_stopped():
                break
            body: dict[str, int] = {"waitMilliseconds": milliseconds(seconds)}
            with _sigterm.request(waits=seconds > 0):
                if jobs := self._transport.call("POST", f"{self._path}/reserve", body, once=True, wait=seconds)["jobs"]:
                    return Reservation(self._transport, self.name, jobs[0], ahead)
        return None

    def counts(self) -> QueueCounts:
        """All are 0 for a queue that has never been used."""
        statistics: dict[str, Any] = self._find("") or {}
        return QueueCounts(*(statistics.get(f"current-jobs-{state}", 0) for state in _STATES))

    def peek(self, id: int) -> QueuedJob:
        """A job in any state, with its last failure. Raises `CoterieError` with the code `notFound` if it is gone."""
        return _queued(self._call("GET", f"/peek/{id:d}"))

    def buried(self, limit: int = 100) -> list[QueuedJob]:
        """The buried jobs with their failures, in the order of their burial."""
        listed: list[dict[str, Any]] = self._call("GET", f"/jobs/buried/{limit:d}")["jobs"]
        # The list has no bodies, and somebody may retry or delete a job before it is read.
        jobs: list[dict[str, Any] | None] = [self._find(f"/peek/{job['id']}") for job in listed]
        return [_queued(job) for job in jobs if job and job["state"] == "buried"]

    def retry(self, id: int | None = None) -> int:
        """Makes this buried job ready again, or all that are buried now, and returns how many. Their attempts start afresh."""
        if id is not None:
            return int(self._call("POST", "/retry", {"id": id})["retried"])
        # A worker may bury the jobs again at once, so the queue need never run out of them.
        total: int = self.counts().buried
        left: int = total
        while left > 0 and (retried := self._call("POST", "/retry", {"count": min(left, BATCH_JOBS.maximum)})["retried"]):
            left -= retried
        return total - left

    def _call(self, method: str, path: str, body: Mapping[str, object] | bytes = b"") -> Any:
        give_back_ahead(self.name)
        return self._transport.call(method, self._path + path, body, once=method == "POST")

    def _find(self, path: str) -> dict[str, Any] | None:
        try:
            return dict(self._call("GET", path))
        except CoterieError as error:
            if error.code != "notFound":
                raise
            return None


def _queued(job: dict[str, Any]) -> QueuedJob:
    failure: dict[str, Any] = job.get("failure") or {}
    return QueuedJob(job["id"], job["state"], body_of(job), job["priority"], failure.get("reason"), failure.get("standardError", ""))


def _job(body: str | bytes, priority: int, delay: float, ttr: float) -> dict[str, object]:
    encoded = base64.b64encode(body.encode("utf-8", "surrogateescape") if isinstance(body, str) else body).decode()
    return {"bodyBase64": encoded, "priority": priority, "delayMilliseconds": milliseconds(delay), "ttrMilliseconds": milliseconds(ttr)}
