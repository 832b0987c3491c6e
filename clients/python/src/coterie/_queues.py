"""Durable work queues."""

from __future__ import annotations

import base64
from collections.abc import Iterable, Iterator
from typing import Any

from ._connection._lease import Lease, is_in_time, now
from ._connection._transport import Transport, milliseconds, segment, waits
from ._errors import CoterieError, LeaseLost
from ._limits import BATCH_JOBS

_DEFAULT_PRIORITY = 1024
#: As in `coterie work`, a job that has failed waits for a second, and twice as long after each further attempt, up to this.
_MAX_BACKOFF_SECONDS = 300


class Queue:
    """Times are in seconds. A job with a lower `priority` is reserved first."""

    def __init__(self, transport: Transport, name: str) -> None:
        self.name = name
        self._transport, self._path = transport, f"/v1/queues/{segment(name)}"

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
        return [job["id"] for job in self._transport.call("POST", f"{self._path}/jobs", {"jobs": jobs}, once=True)["jobs"]]

    def reserve(self, timeout: float | None = None) -> Reservation:
        """Takes the next job. Raises `TimeoutError` if none comes."""
        for reservation in self.jobs(timeout):
            return reservation
        raise TimeoutError(f"the queue {self.name} had no job for {timeout} s")

    def jobs(self, timeout: float | None = None) -> Iterator[Reservation]:
        """Takes one job after another, until none comes for `timeout` seconds."""
        while True:
            for seconds in waits(timeout):
                body = {"waitMilliseconds": milliseconds(seconds)}
                if jobs := self._transport.call("POST", f"{self._path}/reserve", body, once=True, wait=seconds)["jobs"]:
                    yield Reservation(self._transport, jobs[0])
                    break
            else:
                return


def _job(body: str | bytes, priority: int, delay: float, ttr: float) -> dict[str, object]:
    encoded = base64.b64encode(body.encode("utf-8", "surrogateescape") if isinstance(body, str) else body).decode()
    return {"bodyBase64": encoded, "priority": priority, "delayMilliseconds": milliseconds(delay), "ttrMilliseconds": milliseconds(ttr)}


class Reservation:
    """A reserved job. A `with` block renews it, then marks it done, or releases it with a backoff if the block raises an exception."""

    def __init__(self, transport: Transport, job: dict[str, Any]) -> None:
        self.id: int = job["id"]
        self.attempts: int = job["attempts"]
        self.body: bytes = base64.b64decode(job["bodyBase64"]) if "bodyBase64" in job else job["body"].encode()
        self._transport, self._job, self._received = transport, job, now()
        self._lease: Lease | None = None
        self._has_ended = False

    def __repr__(self) -> str:
        return f"<coterie.Reservation {self.id}>"

    def __enter__(self) -> Reservation:
        self._lease = Lease(lambda timeout: self._act("touch", {}, timeout), self._job["ttrMilliseconds"] / 1000, self._received)
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        if self._has_ended or self._lease and self._lease.is_inherited:
            return
        # Ctrl-C or an exit is not the job's fault.
        delay = min(2 ** min(max(0, self.attempts - 1), 16), _MAX_BACKOFF_SECONDS) if kind and issubclass(kind, Exception) else 0
        try:
            self.done() if kind is None else self.release(delay)
        except CoterieError:
            if kind is None:
                raise

    @property
    def is_held(self) -> bool:
        """Ask before each piece of work: a job whose reservation cannot be renewed in time goes to another worker."""
        if self._lease:
            return self._lease.is_held
        return not self._has_ended and is_in_time(self._received, self._job["ttrMilliseconds"] / 1000)

    @property
    def text(self) -> str:
        return self.body.decode("utf-8", "surrogateescape")

    def done(self) -> None:
        """Deletes the job. Like `release` and `bury`, raises `LeaseLost` if the reservation had ended."""
        self._end("done", {})

    def release(self, delay: float = 0) -> None:
        """Returns the job to its queue."""
        self._end("release", {"priority": self._job["priority"], "delayMilliseconds": milliseconds(delay)})

    def bury(self) -> None:
        """Sets the job aside until somebody kicks it."""
        self._end("bury", {"priority": self._job["priority"]})

    def _end(self, action: str, fields: dict[str, object]) -> None:
        self._has_ended = True
        if self._lease:
            self._lease.end()
        if not self._act(action, fields, None):
            raise LeaseLost("conflict", f"the reservation of job {self.id} has ended, so another worker may run it")

    def _act(self, action: str, fields: dict[str, object], timeout: float | None) -> bool:
        body = {"jobs": [{"id": self.id, "lease": self._job["lease"], "action": action} | fields]}
        answer = self._transport.call("POST", "/v1/reservations", body, once=action != "touch", timeout=timeout)
        return bool(answer["jobs"][0]["outcome"] != "lost")
