"""One reserved job, and the requests that renew and end it."""

from __future__ import annotations

import base64
import sys
from typing import Any

from .._connection._lease import Lease, is_in_time, now
from .._connection._transport import Transport, milliseconds, segment
from .._errors import CoterieError, LeaseLost, log
from . import _sigterm
from ._ahead import JobAhead
from ._failure import default_backoff, failure_of, is_failure

#: A program that is leaving does not wait longer for the cluster. The job then returns when its reservation expires.
_GIVE_BACK_SECONDS: float = 4.0


def body_of(job: dict[str, Any]) -> bytes:
    return base64.b64decode(job["bodyBase64"]) if "bodyBase64" in job else str(job["body"]).encode()


class Reservation:
    """A reserved job. A `with` block renews it, then marks it done. An exception is stored with the job, which is retried later."""

    def __init__(self, transport: Transport, queue: str, job: dict[str, Any], ahead: JobAhead[Reservation] | None = None) -> None:
        self.id: int = job["id"]
        self.attempts: int = job["attempts"]
        self.body: bytes = body_of(job)
        self._transport: Transport = transport
        self._queue: str = queue
        self._job: dict[str, Any] = job
        self._ahead: JobAhead[Reservation] | None = ahead
        self._received: float = now()
        #: An exception that was already being handled says nothing about this job.
        self._earlier_error: BaseException | None = sys.exc_info()[1]
        self._lease: Lease | None = None
        self._has_ended: bool = False
        _sigterm.hold(self)

    def __repr__(self) -> str:
        return f"<coterie.Reservation {self.id}>"

    def __enter__(self) -> Reservation:
        self._lease = Lease(self._touch, self._job["ttrMilliseconds"] / 1000, self._received)
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, *_: object) -> None:
        if self._has_ended or self._lease and self._lease.is_inherited:
            return
        if error is None:
            return self.done()
        with _sigterm.request():
            if not is_failure(error):
                return self._give_back()
            self._stop_holding()
            try:
                self._end({"action": "release", "delayMilliseconds": milliseconds(self._backoff()), "failure": failure_of(error)})
            except CoterieError as problem:
                # The block's own exception goes on to the program.
                log.warning("coterie: the %s was not stored with job %d: %s", type(error).__name__, self.id, problem)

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
        with _sigterm.request():
            self._end({"action": "done"}, takes_next=self._ahead is not None and self._ahead.is_wanted_after(self))

    def release(self, delay: float = 0) -> None:
        """Returns the job to its queue. In an `except` block, it stores the exception with the job."""
        with _sigterm.request():
            self._end({"action": "release", "delayMilliseconds": milliseconds(delay)} | self._failure_or_priority())

    def bury(self) -> None:
        """Sets the job aside until somebody retries it. In an `except` block, it stores the exception with the job."""
        with _sigterm.request():
            self._end({"action": "bury"} | self._failure_or_priority())

    def _failure_or_priority(self) -> dict[str, object]:
        """Either keeps the job's priority."""
        error: BaseException | None = sys.exc_info()[1]
        if error is not None and error is not self._earlier_error and is_failure(error):
            return {"failure": failure_of(error)}
        return {"priority": self._job["priority"]}

    def _backoff(self) -> float:
        """A release without a delay gets the queue's own backoff."""
        settings: dict[str, Any] = self._transport.call("GET", f"/v1/queues/{segment(self._queue)}/settings")["settings"]
        return 0 if settings["backoffMilliseconds"] else default_backoff(self.attempts)

    def _give_back(self, delay: float = 0) -> None:
        """Returns the job without counting an attempt. The worker is leaving it, so a problem is only logged."""
        fields: dict[str, object] = {"action": "giveBack", "delayMilliseconds": milliseconds(delay)}
        # Only a job whose `with` block has begun has a lease.
        if self._lease:
            fields["failure"] = {"reason": f"it was cut after {now() - self._received:.0f}s, because its worker was stopped"}
        try:
            self._end(fields, timeout=_GIVE_BACK_SECONDS)
        except LeaseLost:
            pass  # The queue has taken the job back by itself.
        except (CoterieError, RuntimeError) as problem:
            log.warning("coterie: job %d was not given back, and returns when its reservation expires: %s", self.id, problem)

    def _stop_holding(self) -> None:
        self._has_ended = True
        _sigterm.forget(self)
        if self._lease:
            self._lease.end()

    def _end(self, fields: dict[str, object], takes_next: bool = False, timeout: float | None = None) -> None:
        self._stop_holding()
        try:
            answer: dict[str, Any] = self._send(fields, takes_next, timeout)
        except CoterieError as error:
            if error.code != "badInput" or not (takes_next or "failure" in fields or fields["action"] == "giveBack"):
                raise
            answer = self._end_at_previous_release(fields, timeout)
        if self._ahead:
            self._ahead.ended(self, Reservation(self._transport, self._queue, answer["next"], self._ahead) if answer.get("next") else None)
        if answer["jobs"][0]["outcome"] == "lost":
            raise LeaseLost("conflict", f"the reservation of job {self.id} has ended, so another worker may run it")

    def _end_at_previous_release(self, fields: dict[str, object], timeout: float | None) -> dict[str, Any]:
        """A node of 0.7.0, as in a rolling upgrade, knows neither `next` nor `failure` nor `giveBack`."""
        plain: dict[str, object] = {name: value for name, value in fields.items() if name != "failure"}
        plain |= {"priority": self._job["priority"]} | ({"action": "release"} if fields["action"] == "giveBack" else {})
        answer: dict[str, Any] = self._send(plain, False, timeout)
        if "failure" in fields and fields["action"] != "giveBack":
            log.warning("coterie: the exception was not stored with job %d, because %s runs 0.7.0", self.id, self._transport.url)
        if self._ahead:
            self._ahead.close()
        return answer

    def _touch(self, timeout: float) -> bool:
        return bool(self._send({"action": "touch"}, False, timeout)["jobs"][0]["outcome"] != "lost")

    def _send(self, fields: dict[str, object], takes_next: bool, timeout: float | None) -> dict[str, Any]:
        body: dict[str, object] = {"jobs": [{"id": self.id, "lease": self._job["lease"]} | fields]}
        if takes_next:
            body["next"] = self._queue
        answer: dict[str, Any] = self._transport.call("POST", "/v1/reservations", body, once=fields["action"] != "touch", timeout=timeout)
        return answer
