"""Creates a job, and keeps it open while this client sends its input. The cluster cancels an open job after a minute of silence."""

from __future__ import annotations

import contextlib
import math
import threading
import time
from collections.abc import Iterator, Mapping
from typing import Any

from .._connection._lease import now
from .._connection._transport import Transport
from .._connection._upload import Upload
from .._connection._wait_limit import WaitLimit
from .._errors import CoterieError, log
from .._files._archive import Tree, pack
from .._files._here import umask_field
from ._job import Job
from ._pieces import send
from ._titles import job_id

KEEPALIVE_SECONDS = 10.0
_CLIENT_GONE_SECONDS = 60.0
#: A larger archive is offered by its digest before it is sent.
_OFFERED_BYTES = 1 << 20


def is_abandoned(status: Mapping[str, Any]) -> bool:
    """Whether the cluster has cancelled the job because its client was silent."""
    return status["state"] == "cancelled" and any(failure.get("cause") == "clientGone" for failure in status["failures"])


class FedJob(Job):
    """A job that this client feeds. Requests through its transport wait for a lost network, and resume the job if it was abandoned."""

    def __init__(self, transport: Transport, document: Mapping[str, Any]) -> None:
        super().__init__(transport.variant(transport.wait_limit, self.resume), document["id"])
        #: The answer to the job's creation.
        self.document = document
        #: The cluster's warnings about the job's options.
        self.warnings: list[str] = document.get("warnings", [])
        #: Does not resume the job.
        self._plain = transport
        self._lock, self._resumed_at, self._is_refused = threading.Lock(), -math.inf, False

    def resume(self, since: float) -> bool:
        """Resumes the job if it was abandoned. Returns whether any thread has done so since this monotonic time."""
        with self._lock:
            if self._resumed_at < since and not self._is_refused and is_abandoned(self._status(self._plain)):
                try:
                    self._plain.call("POST", f"{self._path}/resume", {})
                    self._resumed_at = time.monotonic()
                except CoterieError as error:
                    if error.code in ("noCluster", "notAllowed"):
                        raise
                    # It is too late. The caller reports the job's end.
                    log.info("coterie: job %s cannot be resumed: %s", self.id, error)
                    self._is_refused = True
            return self._resumed_at >= since

    @contextlib.contextmanager
    def kept_alive(self) -> Iterator[None]:
        """Sends keepalives meanwhile. Packing files, or one request on a slow link, can take more than a minute."""

        def repeat() -> None:
            while not is_done.wait(KEEPALIVE_SECONDS):
                with contextlib.suppress(CoterieError, RuntimeError):  # The upload reports it.
                    self._plain.call("POST", f"{self._path}/keepalive", timeout=0)

        is_done = threading.Event()
        with contextlib.suppress(RuntimeError):  # No thread can start while the interpreter exits.
            threading.Thread(target=repeat, name="coterie-keepalive", daemon=True).start()
        try:
            yield
        finally:
            is_done.set()

    def offer(self, query: Mapping[str, str]) -> bool:
        """Gives the job the archive with the query's `sha256`. Returns False if the cluster does not have it."""
        try:
            self._transport.call("PUT", f"{self._path}/files", query=query)
        except CoterieError as error:
            if error.code != "notFound":
                raise
            return False
        return True


def discard(job: Job, wait_limit: WaitLimit | None = None, deletes: bool = True) -> None:
    """Stops and removes a job. If the cluster cannot be reached, it cancels an open job itself, and removes it later."""
    if job._transport.is_offline:
        return
    job = Job(job._transport.variant(wait_limit or WaitLimit(outer=job._transport.wait_limit)), job.id)
    for step in (job.cancel, job.delete)[: 1 + deletes]:
        try:
            step()
        except CoterieError as error:
            if error.code != "conflict":
                return


def _create(transport: Transport, fields: Mapping[str, object]) -> Any:
    """After a long outage, the cluster has forgotten the request's key. If only the answer was lost, an empty job has taken the name."""
    while True:
        began = now()
        try:
            return transport.call("POST", "/v1/gathers", fields, once=True)
        except CoterieError as error:
            if (
                error.code != "conflict"
                or now() - began < _CLIENT_GONE_SECONDS
                or not _delete_if_empty(Job(transport, str(fields["name"])))
            ):
                raise


def _delete_if_empty(job: Job) -> bool:
    with contextlib.suppress(CoterieError):  # The caller reports the conflict.
        status = job.status()
        if status.get("mine") and is_abandoned(status) and not status.get("storedBytes") and not status["shards"]["total"]:
            job.delete()
            return True
    return False


@contextlib.contextmanager
def opening(transport: Transport, options: Mapping[str, object], tree: Tree) -> Iterator[FedJob]:
    """Creates a job and ships its files. The caller sends its input; if that fails, the job is discarded."""
    transport = transport.patient()
    with pack(tree) as archive:
        body = {"name": job_id()} | {key: value for key, value in options.items() if value is not None}
        job = FedJob(transport, _create(transport, {**body, **umask_field(body), "open": True}))
        try:
            with job.kept_alive():
                if tree:
                    upload = Upload(archive, is_archive=True)
                    query = {"sha256": upload.sha256.hex()}
                    if upload.size < _OFFERED_BYTES or not job.offer(query):
                        send(job._transport, job._path, "files", upload, query)
                yield job
        except BaseException as error:
            is_urgent = not isinstance(error, Exception) or isinstance(error, CoterieError) and error.code == "noCluster"
            discard(job, WaitLimit(deadline=time.monotonic()) if is_urgent else None)
            raise
