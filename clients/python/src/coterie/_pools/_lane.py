"""A lane is one scatter job of an executor, with threads that send its batches, read their replies, and follow the output of slow ones.

A quick batch is a direct shard. If its channel is lost, it is stored. The root runs direct shards first, so none is sent while
a stored one is unanswered. A busy map would then store its batches for ever, so they are held back until the stored ones are answered.
"""

from __future__ import annotations

import contextlib
import dataclasses
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from typing import TYPE_CHECKING, NamedTuple

from .._connection._wait_limit import GaveUp
from .._errors import CoterieError, JobFailed, log
from .._files._archive import Tree
from .._jobs._feeding import KEEPALIVE_SECONDS, FedJob, discard, is_abandoned
from .._jobs._job import Job, job_path
from .._jobs._result_stream import ResultStream
from .._jobs._titles import job_id, titled
from .._limits import SHARDS
from .._protocol import FRAME, LEAF, STREAM_BYTES
from .._replies._printing import RELAY_SECONDS
from .._results import ShardResult
from .._shipping._layers import Layer, opening_with
from . import _direct, _pack_upload
from ._batching import BATCHES_PER_WORKER, Group
from ._delivery import Delivery, Pack
from ._follower import follow

if TYPE_CHECKING:
    from ._dispatcher import Dispatcher

_Files = tuple[Tree, list[Layer]]
#: An executor moves on to a new job at the limit of shards, or before the job's record, which grows with each request, gets large.
MAX_SHARDS = SHARDS.maximum
_MAX_REQUESTS = 20_000
RESULT_THREAD = "coterie-results"
#: On a slow link, a larger request may take so long that the job needs keepalives beside it.
_LONG_REQUEST_BYTES = 256 << 10
_UPKEEP_SECONDS = 1.5
#: How long a job may wait for nodes before the reason is logged.
_QUIET_SECONDS = 5.0
#: The shortest and longest pause before another channel is opened.
_CHANNEL_PAUSES = 0.1, 10.0


class _Turn(NamedTuple):
    """What is to be sent next, in this order. Without any of it, a keepalive is due."""

    packs: list[Pack]
    channel: str | None
    #: The frames of direct batches by their numbers, and those of stored ones.
    direct: dict[int, bytes]
    stored: list[bytes]


def _fitting(frames: list[bytes], limit: int) -> int:
    """How many of the frames go into one request."""
    count, size = 0, 0
    while count < len(frames) and (not count or size + len(frames[count]) <= limit):
        size += len(frames[count])
        count += 1
    return count


def _resuming(job: FedJob, stream: ResultStream) -> Iterator[ShardResult | None]:
    """The stream, which continues after the cluster has cancelled the job because this process was suspended or cut off."""
    while True:
        began = time.monotonic()
        yield from stream
        if not (is_abandoned(stream.end) and job.resume(began)):
            return


class Lane:
    """The caller holds the dispatcher's lock for every method and attribute without an underscore. The lane calls back without it."""

    def __init__(self, owner: Dispatcher, options: Mapping[str, object], files: Callable[[], _Files], delivery: Delivery) -> None:
        self._owner, self._transport = owner, owner.transport.patient()
        self.options, self.delivery = options, delivery
        self._files = files
        self._title: str = owner.title
        self._changed = threading.Condition(owner.lock)
        self._inherited = delivery.take_unsent()
        self._outbox: list[bytes] = []
        self._count = self._stored_count = self._requests = 0
        #: The id of the open channel for direct batches.
        self.channel: str | None = None
        #: The frames of the unanswered direct batches by number, and the numbers of those that are still to be sent.
        self._direct: dict[int, bytes] = {}
        self._direct_outbox: list[int] = []
        self._direct_count = 0
        #: The numbers of the direct batches that wait for stored ones to be answered.
        self._held: list[int] = []
        #: Two threads read results, and this lets the dispatcher take one at a time.
        self._delivering = threading.Lock()
        self._last_used = time.monotonic()
        self._is_stopped = False
        self._error: BaseException | None = None
        self.job: FedJob | None = None
        #: The lane that takes over files and packs from this job, which is therefore deleted only after that lane's has opened.
        self.successor: Lane | None = None
        self._waiting_since: float | None = None
        self._logged: list[str] = []
        self._is_delivering = False
        self.is_open = True
        #: The calls of each unanswered batch, by its shard's number. For a direct batch the key is `~number`, which is negative.
        self.unanswered: dict[int, list[Group]] = {}
        #: How much of a worker's `BATCHES_PER_WORKER` each unanswered batch takes up.
        self.loads: dict[int, int] = {}
        self._sent_at: dict[int, float] = {}
        #: The bytes of the stored batches that are still to be sent, and of the packs that are being sent.
        self._unsent_bytes = 0
        self._has_opened, self._has_ended = threading.Event(), threading.Event()
        # All threads start now, because none can start while the interpreter exits and waits for the last calls.
        threading.Thread(target=self._read, name=RESULT_THREAD, daemon=True).start()
        if owner.allows_direct:
            threading.Thread(target=self._read_direct, name=RESULT_THREAD, daemon=True).start()
        threading.Thread(target=self._follow, name="coterie-output", daemon=True).start()
        threading.Thread(target=self._run, name="coterie-batches", daemon=True).start()

    @property
    def is_busy(self) -> bool:
        return bool(self.unanswered) or self._is_delivering

    @property
    def unsent_bytes(self) -> int:
        return 0 if self._is_stopped else self._unsent_bytes + self.delivery.unsent_bytes

    def send(self, groups: list[Group], batch: bytes, is_quick: bool, workers: int) -> None:
        assert self.is_open
        frame = FRAME.pack(len(batch)) + batch
        stored = [load for key, load in self.loads.items() if key >= 0]
        # Holding a batch back costs little if each worker has a stored one, and all of those are quick.
        may_wait = self._held or len(stored) >= workers and max(stored) == 1
        fits = len(batch) <= min(_direct.SHARD_BYTES, _direct.OPEN_BYTES - sum(map(len, self._direct.values())))
        if is_quick and self.channel and fits and (not stored or may_wait):
            key = ~self._direct_count
            self._direct[self._direct_count] = frame
            (self._held if stored else self._direct_outbox).append(self._direct_count)
            self._direct_count += 1
        else:
            self._store_held()
            key = self._store(frame)
        self.unanswered[key] = groups
        self.loads[key] = 1 if is_quick else BATCHES_PER_WORKER
        self._sent_at[key] = time.monotonic()
        self._count += 1
        self.is_open = self._count < MAX_SHARDS
        self._changed.notify()

    def _store(self, frame: bytes) -> int:
        """Queues a batch to be sent as a stored shard, and returns the shard's number."""
        self._unsent_bytes += len(frame)
        self._outbox.append(frame)
        self._stored_count += 1
        return self._stored_count - 1

    def _store_instead(self, number: int) -> None:
        if (frame := self._direct.pop(number, None)) and not self._is_stopped:
            shard = self._store(frame)
            self.unanswered[shard] = self.unanswered.pop(~number)
            self.loads[shard] = self.loads.pop(~number)
            self._sent_at[shard] = self._sent_at.pop(~number)
            self._changed.notify()

    def _store_held(self) -> None:
        while self._held:
            self._store_instead(self._held.pop(0))

    def _stop_holding(self) -> None:
        """After two seconds without a result. The stored batches have proved slow, so no later one waits for them."""
        with self._changed:
            if self._held:
                self.loads.update({key: BATCHES_PER_WORKER for key in self.loads if key >= 0})
                self._store_held()

    def _lose_channel(self, channel: str | None) -> None:
        with self._changed:
            if channel == self.channel:
                self.channel = None
                self._direct_outbox, self._held = [], []
                for number in list(self._direct):
                    self._store_instead(number)

    def close(self) -> None:
        """Ends the job once its batches are answered."""
        self.is_open = False
        if self._is_stopped or not self.is_busy:
            # A request that creates the job gets time to finish, so that the job can be removed.
            self._transport.wait_limit.end(at_once=self.job is not None or self._transport.is_offline)
        self._changed.notify()

    def stop(self, error: BaseException | None) -> None:
        """Ends the job now. The first reason counts."""
        with self._changed:
            if not self._is_stopped:
                self._is_stopped, self._error = True, error
                self.close()

    def _run(self) -> None:
        try:
            self._send_batches()
        except BaseException as error:
            self.stop(error)
        self.stop(None)
        self._has_ended.set()
        self._has_opened.set()
        with self._changed:
            self._changed.wait_for(lambda: not self._is_delivering)
            unanswered = [group for groups in self.unanswered.values() for group in groups]
            self.unanswered, self.loads, self._unsent_bytes = {}, {}, 0
        try:
            self._owner._on_unanswered(unanswered, self._error)
            is_unreachable = type(self._error) is CoterieError and self._error.code == "noCluster"
            if self.job and not is_unreachable:
                opening = self.successor if self.successor and not self.successor._has_opened.is_set() else None
                if opening or self._owner.uploading.locked():
                    discard(self.job, self._owner.parting, deletes=False)
                if opening:
                    opening._has_opened.wait()
                with self._owner.uploading:
                    discard(self.job, self._owner.parting)
        finally:
            self._owner._on_end(self)

    def _send_batches(self) -> None:
        options = {**self.options, "name": job_id(self._title), "leaf": titled(LEAF, self._title), "keep": "1h"}
        options |= {"streamLeaf": True, "frames": True, "unordered": True}
        with self._owner.uploading, opening_with(self._transport, options, *self._files()) as job:
            # The job from which these come is deleted once the lock is free.
            for pack in self._inherited:
                self._send_pack(job, pack)
        self.job, path, sent = job, job_path(job.id), 0
        self._has_opened.set()
        has_ended, fed_at = False, time.monotonic()
        while (turn := self._next_turn()) is not None:
            try:
                if turn.packs and not has_ended:
                    if not sent:
                        job._transport.call("POST", f"{path}/shards", query={"first": 0})  # Workers start during the upload.
                    self._send_packs(job, turn.packs)
                self._send_direct(path, turn)
                if has_ended or not turn.stored and turn.direct and time.monotonic() - fed_at < KEEPALIVE_SECONDS:
                    continue
                fed_at = time.monotonic()
                if frames := turn.stored:
                    with job.kept_alive() if sum(map(len, frames)) > _LONG_REQUEST_BYTES else contextlib.nullcontext():
                        job._transport.call("POST", f"{path}/shards", b"".join(frames), query={"first": sent})
                    if not sent:
                        self._check_status(job)
                    sent += len(frames)
                    self._has_sent(sum(map(len, frames)))
                else:
                    job._transport.call("POST", f"{path}/keepalive")
            except CoterieError as error:
                if error.code != "conflict" or job.status()["state"] == "running":
                    raise
                has_ended = True  # The other thread reads the last results, and learns the reason.

    def _send_packs(self, job: FedJob, packs: list[Pack]) -> None:
        with job.kept_alive():
            for pack in packs:
                with self._changed:
                    surplus = self.delivery.take_surplus({each for groups in self.unanswered.values() for each in groups[0].packs})
                _pack_upload.drop(job, surplus)
                self._send_pack(job, pack)
        self._has_sent(sum(pack.size for pack in packs))

    def _send_pack(self, job: FedJob, pack: Pack) -> None:
        """If the cluster does not take the pack, its batches are sent all the same, and their workers report the miss."""
        try:
            _pack_upload.send(job, pack)
        except CoterieError as error:
            if error.code == "noCluster" or error.code == "conflict" and job.status()["state"] != "running":
                raise
            with self._changed:
                self.delivery.note_failure(pack, error)
            if error.code == "tooLarge":
                self._log_wait(job, [str(error)])
        pack.values = []

    def frees_room(self) -> bool:
        """Whether batches have stored packs that can be dropped once they are answered."""
        packs = (groups[0].packs for groups in self.unanswered.values())
        return any(own and all(pack.receipts and not pack.error for pack in own) for own in packs)

    def _send_direct(self, path: str, turn: _Turn) -> None:
        numbers, frames, sent = list(turn.direct), list(turn.direct.values()), 0
        while turn.channel and sent < len(frames):
            count = _fitting(frames[sent:], _direct.REQUEST_BYTES)
            try:
                _direct.send(self._transport, path, turn.channel, numbers[sent], frames[sent : sent + count])
            except CoterieError:
                return self._lose_channel(turn.channel)
            sent += count

    def _has_sent(self, size: int) -> None:
        with self._changed:
            self._unsent_bytes -= size
        self._owner._dispatch()

    def _next_turn(self) -> _Turn | None:
        """Waits for something to send. None at the end."""

        def is_finished() -> bool:
            return self._is_stopped or not self.is_open and not self.is_busy

        with self._changed:
            timeout = min(KEEPALIVE_SECONDS, self._owner.idle_timeout)
            self._changed.wait_for(lambda: self._outbox or self._direct_outbox or is_finished(), timeout)
            if not self.is_busy and time.monotonic() - self._last_used >= self._owner.idle_timeout:
                self.is_open = False
            if is_finished():
                return None
            count = _fitting(self._outbox, STREAM_BYTES)
            frames, self._outbox = self._outbox[:count], self._outbox[count:]
            self._requests += bool(frames)
            self.is_open = self.is_open and self._requests < _MAX_REQUESTS
            direct, self._direct_outbox = {number: self._direct[number] for number in self._direct_outbox}, []
            self._unsent_bytes += self.delivery.unsent_bytes
            return _Turn(self.delivery.take_unsent(), self.channel, direct, frames)

    def _follow(self) -> None:
        def is_slow() -> bool:
            with self._changed:
                return any(time.monotonic() - sent_at > RELAY_SECONDS for sent_at in self._sent_at.values())

        self._has_opened.wait()
        if self.job:
            follow(self.job, self._owner.printer, is_slow, self._has_ended)

    def _read(self) -> None:
        self._has_opened.wait()
        if self.job:
            self._read_results(self.job)

    def _read_direct(self) -> None:
        self._has_opened.wait()
        shortest, longest = _CHANNEL_PAUSES
        pause = 0.0
        while self.job and not self._has_ended.wait(pause):
            try:
                has_reached_root = _direct.receive(self._transport, self.job._path, self)
            except GaveUp:
                return
            except Exception as error:  # Stored batches report the problem, if it concerns them too.
                if not (isinstance(error, CoterieError) and error.code == "conflict"):
                    return log.debug("coterie: job %s stores all further batches: %s", self.job.id, error)
                has_reached_root = False  # The job has ended, but may be resumed.
            pause = shortest if has_reached_root else min(2 * pause + shortest, longest)

    def _on_answer(self, number: int, result: ShardResult | None) -> None:
        """Takes the answer to a direct batch. Without a result, the root has declined it."""
        if result:
            return self._deliver(dataclasses.replace(result, shard=~number))
        with self._changed:
            self._store_instead(number)

    def _read_results(self, job: FedJob) -> None:
        # The results are unpickled, so they must not be those of somebody else's job with the same name.
        stream = ResultStream(self._transport, job_path(job.id), only_mine=True)
        acknowledged, upkeep = 0, 0.0
        try:
            for result in _resuming(job, stream):
                if result:
                    if not upkeep:
                        self._check_status(job)  # Whoever gets a result can rely on the number of workers.
                    self._deliver(result)
                else:
                    self._stop_holding()
                if self._is_stopped:
                    return
                if time.monotonic() > upkeep and (self.unanswered or stream.position > acknowledged):
                    self._check_status(job)
                    # A failed acknowledgement is harmless: the next one, or the end of the job, frees the space too.
                    with contextlib.suppress(CoterieError):
                        if stream.position > acknowledged:
                            body = {"position": stream.position, "run": stream.run}
                            self._transport.call("POST", f"{job_path(job.id)}/acknowledge", body, timeout=0)
                            acknowledged = stream.position
                    upkeep = time.monotonic() + _UPKEEP_SECONDS
            # The calls of an abandoned job that cannot be resumed go to a new one, unless a user has cancelled it meanwhile.
            end = job.status() if is_abandoned(stream.end) else stream.end
            self.stop(None if is_abandoned(end) else JobFailed(end))
        except BaseException as error:
            self.stop(error)

    def _deliver(self, result: ShardResult) -> None:
        with self._delivering:
            self._hand_over(result)
        self._owner._dispatch()

    def _hand_over(self, result: ShardResult) -> None:
        with self._changed:
            self._direct.pop(~result.shard, None)
            groups = self.unanswered.pop(result.shard, None)
            if groups is None:
                return
            self._is_delivering = True
            del self.loads[result.shard], self._sent_at[result.shard]
            if self._held and max(self.unanswered) < 0:
                self._direct_outbox, self._held = self._direct_outbox + self._held, []
                self._changed.notify()
        try:
            self._owner._on_result(self, groups, result)
        except BaseException as error:
            with self._changed:
                self.unanswered[result.shard] = groups
                self.stop(error)
        with self._changed:
            self._is_delivering, self._last_used = False, time.monotonic()
            if not self.is_open:
                self._changed.notify()

    def _check_status(self, job: Job) -> None:
        status = job.status()
        self._owner._on_status(self, job, status)
        reasons = status.get("waiting") or []
        self._waiting_since = (self._waiting_since or time.monotonic()) if reasons else None
        if self._waiting_since and time.monotonic() - self._waiting_since > _QUIET_SECONDS:
            self._log_wait(job, reasons)

    def _log_wait(self, job: Job, reasons: list[str]) -> None:
        if reasons != self._logged:
            self._logged = reasons
            log.warning("coterie: job %s waits: %s", job.id, "; ".join(reasons))
