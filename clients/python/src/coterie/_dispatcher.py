"""Sends an executor's calls to its jobs, and turns the replies into results, further attempts or new jobs."""

from __future__ import annotations

import contextlib
import pickle
import threading
from collections import defaultdict
from collections.abc import Callable
from concurrent.futures import CancelledError, Future, InvalidStateError
from typing import Any

from . import _outcomes, _pids
from ._archive import Tree
from ._batching import BATCHES_PER_WORKER, BYTES_PER_SECOND, MAX_BYTES, Backlog, Call, TimedFuture, target_seconds
from ._changes import MissedEdits
from ._environment import Environment
from ._errors import JobFailed, WorkerCrashed, log
from ._jobs import Job
from ._lane import Lane
from ._modules import Code
from ._nodes import LeftOut, leaf_nodes
from ._options import WorkerOptions
from ._packages import Selection
from ._printing import Printer, without_pieces
from ._protocol import FRAME, STREAM_BYTES, Batch, Kind, Needs, Reply, decode_outcomes, encode
from ._results import ShardResult
from ._shipping import Layer
from ._transport import Transport
from ._values import Delivery, Value, total_size
from ._written import Output

#: No further batch is put together while so much waits for its upload.
_UNSENT_BYTES = 32 << 20
#: What a frame's length can express, less room for the rest of the message.
MAX_CALL_BYTES = (4 << 30) - (8 << 20)


class Dispatcher:
    """Safe across threads. It is the `Owner` of its lanes."""

    def __init__(
        self,
        environment: Environment,
        transport: Transport,
        options: WorkerOptions,
        output: Output | None,
        idle_timeout: float,
        on_finish: Callable[[], None],
    ) -> None:
        self._environment, self._packages, self._store = environment, environment.packages, environment.packer.store
        self._transport, self._output, self._on_finish = transport, output, on_finish
        self._call_timeout, self._idle_timeout = options.get("call_timeout"), idle_timeout
        self._on, self._left_out = dict(options.get("on") or {}), LeftOut()
        self._packages.set_nodes((transport.first_url, self._on, options.get("env"), environment.fields.get("here")))
        #: Otherwise every batch is stored: the user has asked for copies, or calls write files, whose order matters.
        self._allows_direct = options.get("copies") is None and output is None and not options.get("here")
        self._printer = Printer()
        self._missed_edits = MissedEdits(environment.data_stamps, output.has_written if output else lambda _: False)
        #: Where jobs had to move because their nodes were left out, by whether they are single.
        self._selectors: dict[bool, dict[str, str]] = {}
        #: Stands for the batch without calls that asks which packages a node lacks.
        self._probe: Call | None = None
        self.lock, self._uploading = threading.RLock(), threading.Lock()
        self._backlog = Backlog(environment.calls_per_process)
        self._lanes: list[Lane] = []
        #: Those that began before the interpreter was shipped. Their failures say nothing about the nodes any more.
        self._outdated: list[Lane] = []
        self.workers = options.get("max_workers") or 1
        #: The version of the user's modules that the open lane runs, and its packages.
        self._code: Code | None = None
        self._selection: Selection | None = None
        self._warned: set[str] = set()
        self.loop = 0
        self.has_replies = self.is_shut_down = self.is_terminated = False
        self.has_finished = threading.Event()

    def add(self, calls: list[Call]) -> None:
        with self.lock:
            if self.is_shut_down:
                raise RuntimeError("cannot schedule new futures after shutdown")
            is_idle = self._is_idle()
            if calls and not is_idle:
                self._missed_edits.note_call()
            _outcomes.show_notes(self._missed_edits.notes(is_idle), self._warned)
            code = self._environment.snapshot(is_idle)
            for call in calls:
                call.code = code
            if (
                calls
                and not self._lanes
                and not self._probe
                and total_size(calls[0].values) > MAX_BYTES
                and self._packages.may_be_missing()
            ):
                # Otherwise the values would be uploaded a second time, with the packages.
                self._probe = Call(TimedFuture(), None, b"", b"", code=code, is_alone=True, has_large_result=True)
                self._backlog.add([self._probe])
            self._backlog.add(calls)
        self._dispatch()

    def shut_down(self, cancel_futures: bool) -> None:
        with self.lock:
            self.is_shut_down = True
            calls = self._backlog.take_all() if cancel_futures else []
            self._backlog.put_back([call for call in calls if call.was_sent])
        _fail([call for call in calls if not call.was_sent], CancelledError())
        self._dispatch()

    def stop_jobs(self) -> None:
        with self.lock:
            self.is_shut_down = self.is_terminated = True
            for lane in self._lanes:
                lane.stop(CancelledError("the executor was terminated"))

    def abandon(self, futures: list[Future[Any]], is_interrupt: bool) -> None:
        """Takes calls that have been sent. As in a process pool, those that have begun continue, except after Ctrl-C."""
        for future in futures:
            with contextlib.suppress(InvalidStateError):
                future.set_exception(CancelledError())
        if is_interrupt:
            with self.lock:
                # Only a whole job can be stopped.
                for lane in self._lanes:
                    if lane.unanswered and all(call.future.done() for calls in lane.unanswered.values() for call in calls):
                        lane.stop(None)

    def _dispatch(self) -> None:
        """Sends batches while there is room for them, and finishes a shutdown."""
        failed: list[Call] = []
        error: BaseException = CancelledError("the executor was terminated")
        with self.lock:
            while self._has_room() and not self.is_terminated and (calls := self._backlog.take_batch(self.workers)):
                try:
                    self._send(calls)
                except (RuntimeError, OSError) as problem:  # No thread can start, as while the interpreter exits.
                    failed, error = calls + self._backlog.take_all(), problem
            if self.is_terminated:
                failed = self._backlog.take_all()
        _fail(failed, error)
        with self.lock:
            if not self.is_shut_down or self._backlog or any(lane.is_busy for lane in self._lanes):
                return
            for lane in self._lanes:
                lane.close()
            if not self._lanes and not self.has_finished.is_set():
                self._on_finish()
                self.has_finished.set()

    def _is_idle(self) -> bool:
        return not self._backlog and not any(lane.unanswered for lane in self._lanes)

    def _has_room(self) -> bool:
        if self._probe and self._probe.future.running():
            return False
        load = sum(sum(lane.loads.values()) for lane in self._lanes)
        return load < BATCHES_PER_WORKER * self.workers and sum(lane.unsent_bytes for lane in self._lanes) < _UNSENT_BYTES

    def _send(self, calls: list[Call]) -> None:
        values = list(dict.fromkeys(value for call in calls for value in call.values))
        lane = self._lane_for(calls[0], values)
        attached = lane.delivery.attach(values, self.workers, was_missed=any(call.lacks_values for call in calls))
        forecast = calls[0].forecast = self._backlog.forecast(calls[0])
        calls[0].ticket = _pids.tickets.take(self.workers)
        batch = Batch(
            calls=[(call.definitions, call.function, call.arguments) for call in calls if call is not self._probe],
            budget=3 * target_seconds(calls[0]),
            call_timeout=self._call_timeout,
            room=MAX_CALL_BYTES if lane.is_single else STREAM_BYTES,
            values={value.digest: value.read() for value in attached},
            shared=[value.digest for value in attached if value.is_shared],
            modules=self._packages.needed,
            forecast=forecast,
            ticket=calls[0].ticket,
            loop=self.loop,
        )
        # A job of its own takes none of the workers, and does not tell how many there are.
        lane.send(calls, encode(batch), 1 if lane.is_single or forecast is not None else BATCHES_PER_WORKER, forecast is not None)

    def _lane_for(self, call: Call, values: list[Value]) -> Lane:
        """Takes the first call of a batch, which is the only one that can be large, and the values of all."""
        code, selection = call.code, self._packages.selection()
        assert code is not None
        lane = next((lane for lane in self._lanes if lane.is_open), None)
        lacking = lane.delivery.lacking(call.values) if lane else call.values
        is_single = call.has_large_result or call.size + total_size(value for value in lacking if not value.is_shared) > STREAM_BYTES
        if not is_single:
            # A job's files are fixed, so new modules and packages need a new job, and so do values that no batch can hold.
            if lane and code is self._code and selection is self._selection and call.size + total_size(lacking) <= STREAM_BYTES:
                return lane
            self._code, self._selection = code, selection
            if lane:
                lane.close()
                values = values + [value for value in self._store.in_use(lane.delivery.shipped) if value.is_shared]

        def files() -> tuple[Tree, Layer | None]:
            tree = self._environment.tree(code, selection, values)
            return self._output.folders(tree) | tree if self._output else tree, self._environment.layer(selection)

        options = self._environment.fields | {"nodeSelector": self._selectors.get(is_single, self._on or None)}
        lane = Lane(
            self,
            self.lock,
            self._uploading,
            self._transport,
            options,
            files,
            Delivery(values),
            self._printer,
            self._idle_timeout,
            is_single,
            self._allows_direct and not is_single,
        )
        self._lanes.append(lane)
        return lane

    def _on_status(self, lane: Lane, job: Job, status: dict[str, Any]) -> None:
        if lane in self._outdated:
            return
        self._left_out.learn(self._transport, job._path, status)
        if not self._ship_interpreter(status) and not lane.is_single:
            self.workers = max(1, status["parallel"] - sum(node in self._left_out.reasons for node in leaf_nodes(status)))
            self._dispatch()

    def _ship_interpreter(self, status: dict[str, Any]) -> bool:
        """Starts again with it, if all nodes of the job need it."""
        with self.lock:
            if not (self._left_out.lack_python(leaf_nodes(status)) and self._packages.ship_interpreter()):
                return False
            # It has no packages of its own.
            self._packages.ship(None, is_generous=False)
            self._packages.remember(has_worked=True)
            self._left_out = LeftOut()
            self._selectors = {}
            self._outdated = self._lanes.copy()
            for lane in self._lanes:
                lane.stop(None)
            return True

    def _on_result(self, lane: Lane, calls: list[Call], result: ShardResult) -> None:
        if calls[0] is self._probe:
            return self._on_probe(result)
        if not result.ok and lane in self._outdated:
            return self._on_unanswered(calls, None, lane.is_single)
        if not result.ok:
            is_unfit = self._left_out.note(result.node, result.stderr)
            return self._on_unfit(lane, calls, result) if is_unfit else self._on_lost(calls, result)
        reply: Reply = pickle.loads(memoryview(result.output)[FRAME.size if lane.is_single else 0 :])
        self.has_replies = True
        if not reply.news.has_used_ticket:
            _pids.tickets.give_back(calls[0].ticket)
        answered, again, times = [], [], defaultdict(list)
        outcomes = list(decode_outcomes(reply.outcomes))
        for call, outcome in zip(calls, outcomes, strict=False):
            if outcome.kind == Kind.NEEDS_PACKAGES:
                self._on_needs(pickle.loads(outcome.payload))
            elif outcome.kind == Kind.NEEDS_VALUES:
                call.lacks_values = True
                if outcome.payload.decode() in lane.delivery.shipped:  # A call has removed the job's file.
                    with self.lock:
                        lane.close()
            elif outcome.kind == Kind.TOO_MANY_FILES:
                call.is_alone = True
            elif outcome.kind == Kind.TOO_LARGE and not lane.is_single:
                call.is_alone = call.has_large_result = True
            else:
                times[call.key].append(outcome.seconds)
                call.future.cost = call.cost(outcome.seconds, len(outcome.payload))
                answered.append((call, outcome))
                continue
            again.append(call)
        file_seconds = sum(len(file.data) for file in reply.files) / BYTES_PER_SECOND / max(1, len(outcomes))
        with self.lock:
            for key, seconds in times.items():
                self._backlog.observe(key, sum(seconds) / len(seconds) + file_seconds)
            if self._backlog.revise(calls[0].forecast, [outcome.seconds for outcome in outcomes]):
                # Each batch that was sent ahead may occupy a worker now.
                for each in self._lanes:
                    each.loads = dict.fromkeys(each.loads, 1 if each.is_single else BATCHES_PER_WORKER)
            self._backlog.put_back(again + calls[len(outcomes) :])
            edits = self._missed_edits.notes(self._is_idle())
        _outcomes.show(reply, result.node, self._printer, self._warned)
        _outcomes.show_notes([*edits, *self._left_out.notes()], self._warned)
        if self._output is None:
            _outcomes.check_files(result.discarded, result.node, "pass out= to get them", self._warned)
        else:
            try:
                _outcomes.show_notes(self._output.write(reply.files, reply.worker), self._warned)
            except OSError as error:
                return _fail([call for call, _ in answered], error)
        for call, outcome in answered:
            try:
                _outcomes.settle(call.future, outcome, result.node, self._call_timeout, self._packages.remedy)
            except InvalidStateError:
                continue  # Its map was abandoned.

    def _on_probe(self, result: ShardResult) -> None:
        """If it has failed, the calls will show why."""
        assert self._probe
        for outcome in decode_outcomes(pickle.loads(result.output[FRAME.size :]).outcomes) if result.ok else ():
            self._on_needs(pickle.loads(outcome.payload))
        self._probe.future.set_result(None)

    def _on_needs(self, needs: Needs) -> None:
        with self.lock:
            self._packages.need(needs.modules)
            has_changed = self._packages.ship(needs.platform, is_generous=needs.has_interrupted)
            if has_changed:
                self._packages.remember(has_worked=True)
        if has_changed and needs.has_interrupted:
            message = "coterie: a call has imported %s, so it starts again on new workers (pass packages=%s to ship it at once)"
            log.warning(message, ", ".join(needs.modules), needs.modules)

    def _on_unfit(self, lane: Lane, calls: list[Call], result: ShardResult) -> None:
        """Every attempt of the batch was on a node that cannot run it."""
        assert lane.job
        self._left_out.learn(self._transport, lane.job._path, status := lane.job.status())
        is_current = lane.options["nodeSelector"] == self._selectors.get(lane.is_single, self._on or None)
        if not self._ship_interpreter(status) and is_current and self._left_out.reasons.keys() >= set(leaf_nodes(status)):
            selector = self._left_out.elsewhere(self._transport, self._on)
            with self.lock:
                if selector is None:
                    self._left_out, self._selectors = LeftOut(), {}  # The next call tries all nodes again.
                    self._packages.remember(has_worked=False)
                    failure = {"shard": None, "error": "no node can run the calls", "node": result.node, "stderr": result.stderr}
                    raise JobFailed(status | {"state": "failed", "failures": [failure]})
                self._selectors[lane.is_single] = selector
                lane.stop(None)
        with self.lock:
            self._backlog.put_back(calls)

    def _on_lost(self, calls: list[Call], result: ShardResult) -> None:
        """The whole worker died on every attempt, as when its pod runs out of memory. Single calls show which one is at fault."""
        if len(calls) == 1:
            said = without_pieces(result.stderr)[-2000:]
            return _fail(calls, WorkerCrashed(f"the worker on {result.node} failed: {result.error}\n{said}".rstrip()))
        for call in calls:
            call.is_alone = True
        with self.lock:
            self._backlog.put_back(calls)

    def _on_unanswered(self, calls: list[Call], error: BaseException | None, is_single: bool) -> None:
        with self.lock:
            if error is None and self._probe not in calls:
                return self._backlog.put_back(calls)
            if calls and not is_single:
                calls += self._backlog.take_all()
        _fail(calls, error or CancelledError())

    def _on_end(self, lane: Lane) -> None:
        with self.lock:
            self._lanes.remove(lane)
            self._outdated = [each for each in self._outdated if each is not lane]
        self._dispatch()


def _fail(calls: list[Call], error: BaseException) -> None:
    for call in calls:
        if not call.was_sent and isinstance(error, CancelledError):
            call.future.cancel()
        if call.was_sent or call.future.set_running_or_notify_cancel():
            with contextlib.suppress(InvalidStateError):  # It has its result, or was abandoned.
                call.future.set_exception(error)
