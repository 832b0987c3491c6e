"""One scatter job of an executor, with threads that send its batches, read their replies, and follow the output of slow ones.

A quick and small batch is a direct shard, unless a stored one is unanswered, which it could overtake. If its channel is lost, it is stored.
"""

from __future__ import annotations

import contextlib
import dataclasses
import threading
import time
from collections.abc import Callable, Mapping
from typing import Any, Protocol

from . import _direct
from ._archive import Content, Tree
from ._batching import Call
from ._errors import CoterieError, JobFailed, log
from ._follower import follow
from ._jobs import Job, discard, job_path
from ._printing import RELAY_SECONDS, Printer
from ._protocol import DIRECTORY, FILES, FRAME, LEAF, STREAM_BYTES
from ._results import ResultStream, ShardResult
from ._shipping import Layer, opening_with
from ._transport import Transport
from ._values import Delivery

#: An executor moves on to a new job at the limit of shards, or before the job's record, which grows with each request, gets large.
MAX_SHARDS = 1_000_000
_MAX_REQUESTS = 20_000
RESULT_THREAD = "coterie-results"
_KEEPALIVE_SECONDS = 10.0
_UPKEEP_SECONDS = 1.5
#: How long a job may wait for nodes before the reason is logged.
_QUIET_SECONDS = 5.0
#: The shortest and longest pause before another channel is opened.
_CHANNEL_PAUSES = 0.1, 10.0


def _fitting(frames: list[bytes], limit: int) -> int:
    """How many of the frames go into one request."""
    count, size = 0, 0
    while count < len(frames) and (not count or size + len(frames[count]) <= limit):
        size += len(frames[count])
        count += 1
    return count


class Owner(Protocol):
    """A lane calls these without holding the lock."""

    def _on_result(self, lane: Lane, calls: list[Call], result: ShardResult) -> None: ...

    def _dispatch(self) -> None: ...

    def _on_status(self, lane: Lane, job: Job, status: dict[str, Any]) -> None: ...

    def _on_unanswered(self, calls: list[Call], error: BaseException | None, is_single: bool) -> None:
        """Without an error, the calls can be sent again."""

    def _on_end(self, lane: Lane) -> None: ...


class Lane:
    """The caller holds `lock`, which the lane shares with its executor, for every method and attribute without an underscore.

    A lane with `is_single` runs one batch that is too large for a stream leaf: it is shipped as a file, to an ordinary leaf.
    """

    def __init__(
        self,
        owner: Owner,
        lock: threading.RLock,
        uploading: threading.Lock,
        transport: Transport,
        options: Mapping[str, object],
        files: Callable[[], tuple[Tree, Layer | None]],
        delivery: Delivery,
        printer: Printer,
        idle_timeout: float,
        is_single: bool,
        allows_direct: bool,
    ) -> None:
        self._owner, self._transport, self.options, self.delivery = owner, transport, options, delivery
        #: Dropped once it has been used, with the values that it holds.
        self._files = [files]
        self._idle_timeout, self.is_single = idle_timeout, is_single
        #: Shared too. An upload leaves out what the executor's other jobs have, so none of them may be deleted meanwhile.
        self._uploading = uploading
        self._changed = threading.Condition(lock)
        self._outbox: list[bytes] = []
        self._count = self._stored_count = self._requests = 0
        self.channel: str | None = None
        #: The frames of the unanswered direct batches by number, and the numbers of those that are still to be sent.
        self._direct: dict[int, bytes] = {}
        self._direct_outbox: list[int] = []
        self._direct_count = 0
        #: Two threads read results, and their owner takes one at a time.
        self._delivering = threading.Lock()
        self._last_used = time.monotonic()
        self._is_stopped = False
        self._error: BaseException | None = None
        self.job: Job | None = None
        self._waiting_since: float | None = None
        self._logged: list[str] = []
        self._is_delivering = False
        self.is_open = True
        #: By the number of the shard, or for a direct one by its complement.
        self.unanswered: dict[int, list[Call]] = {}
        #: The load of each unanswered batch.
        self.loads: dict[int, int] = {}
        self._sent_at: dict[int, float] = {}
        self.unsent_bytes = 0
        self._has_opened, self._has_ended = threading.Event(), threading.Event()
        # All start now, because none can start while the interpreter exits and waits for the last calls.
        threading.Thread(target=self._read, name=RESULT_THREAD, daemon=True).start()
        if allows_direct:
            threading.Thread(target=self._read_direct, name=RESULT_THREAD, daemon=True).start()
        threading.Thread(target=self._follow, args=[printer], name="coterie-output", daemon=True).start()
        threading.Thread(target=self._run, name="coterie-batches", daemon=True).start()

    @property
    def is_busy(self) -> bool:
        return bool(self.unanswered) or self._is_delivering

    def send(self, calls: list[Call], batch: bytes, load: int, is_quick: bool) -> None:
        assert self.is_open
        frame = FRAME.pack(len(batch)) + batch
        if is_quick and self.channel and len(batch) <= _direct.SHARD_BYTES and len(self._direct) == len(self.unanswered):
            key = ~self._direct_count
            self._direct[self._direct_count] = frame
            self._direct_outbox.append(self._direct_count)
            self._direct_count += 1
        else:
            key = self._store(frame)
        self.unanswered[key] = calls
        self.loads[key] = load
        self._sent_at[key] = time.monotonic()
        self._count += 1
        self.is_open = not self.is_single and self._count < MAX_SHARDS
        self._changed.notify()

    def _store(self, frame: bytes) -> int:
        """Returns the number of the shard."""
        self.unsent_bytes += len(frame)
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

    def _lose_channel(self, channel: str | None) -> None:
        with self._changed:
            if channel == self.channel:
                self.channel = None
                self._direct_outbox = []
                for number in list(self._direct):
                    self._store_instead(number)

    def close(self) -> None:
        """Ends the job once its batches are answered."""
        self.is_open = False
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
            unanswered = [call for calls in self.unanswered.values() for call in calls]
            self.unanswered, self.loads, self.unsent_bytes = {}, {}, 0
        try:
            self._owner._on_unanswered(unanswered, self._error, self.is_single)
            if self.job and not (isinstance(self._error, CoterieError) and self._error.code == "noCluster"):
                if self._uploading.locked():
                    with contextlib.suppress(CoterieError):
                        self.job.cancel()
                with self._uploading:
                    discard(self.job)
        finally:
            self._owner._on_end(self)

    def _send_batches(self) -> None:
        options = {**self.options, "leaf": LEAF, "keep": "1h"}
        tree, layer = self._files.pop()()
        if self.is_single:
            with self._changed:
                tree[f"{DIRECTORY}/batch"] = Content(self._outbox.pop())
            options |= {"leaf": f"{options['leaf']} <{FILES}/{DIRECTORY}/batch", "index": 1}
        else:
            options |= {"streamLeaf": True, "frames": True, "unordered": True}
        with self._uploading, opening_with(self._transport, options, tree, layer) as job:
            if self.is_single:
                self._transport.call("PUT", f"{job_path(job.id)}/input")
        del tree
        self.job, path, sent = job, job_path(job.id), 0
        self._has_opened.set()
        has_ended, fed_at = self.is_single, time.monotonic()
        if self.is_single:
            self._has_sent(self.unsent_bytes)
        while (frames := self._next_frames()) is not None:
            has_sent_direct = self._send_direct(path)
            if has_ended or not frames and has_sent_direct and time.monotonic() - fed_at < _KEEPALIVE_SECONDS:
                continue
            fed_at = time.monotonic()
            try:
                if frames:
                    self._transport.call("POST", f"{path}/shards", b"".join(frames), query={"first": sent})
                    if not sent:
                        self._check_status(job)
                    sent += len(frames)
                    self._has_sent(sum(map(len, frames)))
                else:
                    self._transport.call("POST", f"{path}/keepalive")
            except CoterieError as error:
                if error.code != "conflict" or job.status()["state"] == "running":
                    raise
                has_ended = True  # The other thread reads the last results, and learns the reason.

    def _send_direct(self, path: str) -> bool:
        """Returns whether there was anything to send."""
        with self._changed:
            channel, numbers = self.channel, self._direct_outbox
            self._direct_outbox = []
            frames = [self._direct[number] for number in numbers]
        sent = 0
        while channel and sent < len(frames):
            count = _fitting(frames[sent:], _direct.REQUEST_BYTES)
            try:
                _direct.send(self._transport, path, channel, numbers[sent], frames[sent : sent + count])
            except CoterieError:
                self._lose_channel(channel)
                break
            sent += count
        return bool(frames)

    def _has_sent(self, size: int) -> None:
        with self._changed:
            self.unsent_bytes -= size
        self._owner._dispatch()

    def _next_frames(self) -> list[bytes] | None:
        """The batches to store. Empty if only direct ones wait or a keepalive is due, and None at the end."""

        def is_finished() -> bool:
            return self._is_stopped or not self.is_open and not self.is_busy

        with self._changed:
            self._changed.wait_for(
                lambda: self._outbox or self._direct_outbox or is_finished(), min(_KEEPALIVE_SECONDS, self._idle_timeout)
            )
            if not self.is_busy and time.monotonic() - self._last_used >= self._idle_timeout:
                self.is_open = False
            if is_finished():
                return None
            count = _fitting(self._outbox, STREAM_BYTES)
            frames, self._outbox = self._outbox[:count], self._outbox[count:]
            self._requests += bool(frames)
            self.is_open = self.is_open and self._requests < _MAX_REQUESTS
            return frames

    def _follow(self, printer: Printer) -> None:
        def is_slow() -> bool:
            with self._changed:
                return any(time.monotonic() - sent_at > RELAY_SECONDS for sent_at in self._sent_at.values())

        self._has_opened.wait()
        if self.job:
            follow(self.job, printer, is_slow, self._has_ended)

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
            except Exception as error:  # An older cluster has no such route. Stored batches report every other problem.
                return log.debug("coterie: job %s stores all further batches: %s", self.job.id, error)
            pause = shortest if has_reached_root else min(2 * pause + shortest, longest)

    def _on_answer(self, number: int, result: ShardResult | None) -> None:
        if result:
            return self._deliver(dataclasses.replace(result, shard=~number))
        with self._changed:
            self._store_instead(number)

    def _read_results(self, job: Job) -> None:
        # The results are unpickled, so they must not be those of somebody else's job with the same name.
        stream = ResultStream(self._transport, job_path(job.id), only_mine=True)
        acknowledged, upkeep = 0, 0.0
        try:
            for result in stream:
                if result:
                    if not upkeep:
                        self._check_status(job)  # Whoever gets a result can rely on the number of workers.
                    self._deliver(result)
                if self._is_stopped:
                    return
                if time.monotonic() > upkeep and (self.unanswered or stream.position > acknowledged):
                    self._check_status(job)
                    # The next attempt, or the end of the job, frees the space too.
                    with contextlib.suppress(CoterieError):
                        if stream.position > acknowledged:
                            body = {"position": stream.position, "run": stream.run}
                            self._transport.call("POST", f"{job_path(job.id)}/acknowledge", body, timeout=0)
                            acknowledged = stream.position
                    upkeep = time.monotonic() + _UPKEEP_SECONDS
            # A job is abandoned while this process is suspended or cut off.
            was_abandoned = any("client was gone" in failure["error"] for failure in stream.end["failures"])
            self.stop(None if was_abandoned else JobFailed(stream.end))
        except BaseException as error:
            self.stop(error)

    def _deliver(self, result: ShardResult) -> None:
        with self._delivering:
            self._hand_over(result)
        self._owner._dispatch()

    def _hand_over(self, result: ShardResult) -> None:
        with self._changed:
            self._direct.pop(~result.shard, None)
            calls = self.unanswered.pop(result.shard, None)
            if calls is None:
                return
            self._is_delivering = True
            del self.loads[result.shard], self._sent_at[result.shard]
        try:
            self._owner._on_result(self, calls, result)
        except BaseException as error:
            with self._changed:
                self.unanswered[result.shard] = calls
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
        if self._waiting_since and time.monotonic() - self._waiting_since > _QUIET_SECONDS and reasons != self._logged:
            self._logged = reasons
            log.warning("coterie: job %s waits: %s", job.id, "; ".join(reasons))
