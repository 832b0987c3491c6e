"""Sends an executor's calls to its jobs, and turns the replies into results, further attempts or new jobs."""

from __future__ import annotations

import itertools
import os
import pickle
import threading
import time
from collections import defaultdict
from collections.abc import Callable, Sequence
from concurrent.futures import CancelledError
from typing import Any

from .._connection._transport import Transport
from .._connection._wait_limit import WaitLimit
from .._connection._watch import STEP_SECONDS
from .._errors import CoterieError, JobFailed, WorkerCrashed, check_process, log
from .._files._archive import Tree
from .._files._written import Output
from .._jobs._job import Job
from .._jobs._nodes import HOSTNAME, LeftOut, leaf_nodes
from .._jobs._programs import Programs
from .._jobs._waits import log_idle_workers
from .._protocol import NO_PROGRAM, REPLY_BYTES, Batch, Kind, Needs, Outcome, Reply, decode_outcomes, decode_reply, encode
from .._replies import _outcomes
from .._replies._notices import Notices
from .._replies._printing import Printer, without_pieces
from .._replies._unshipped import FileChecks
from .._results import ShardResult
from .._shipping._changes import MissedEdits
from .._shipping._environment import Environment
from .._shipping._layers import Layer
from .._shipping._modules import Code
from .._shipping._options import WorkerOptions
from .._shipping._packages import Selection
from .._state._values import total_size
from .._worker import _pids
from ._batching import BATCHES_PER_WORKER, BYTES_PER_SECOND, MAX_BYTES, Backlog, Group, TimedFuture, fail, target_seconds
from ._copying import Copying
from ._delivery import Delivery, Pack
from ._lane import RESULT_THREAD, Lane

#: No further batch is put together while so much waits for its upload.
_UNSENT_BYTES = 32 << 20
#: Calls fail once their values have been sent this often in vain.
_MOST_MISSES = 4
_Matched = tuple[list[tuple[Group, list[Outcome]]], list[Group], list[tuple[Group, CoterieError]]]


class Dispatcher:
    """Safe across threads. Its lanes call `_dispatch` and the methods that begin with `_on`."""

    def __init__(
        self,
        environment: Environment,
        transport: Transport,
        options: WorkerOptions,
        output: Output | None,
        idle_timeout: float,
        on_finish: Callable[[Dispatcher], None],
    ) -> None:
        self._environment, self._packages, self.store = environment, environment.packages, environment.packer.store
        self.transport, self._output, self._on_finish = transport, output, on_finish
        self.call_timeout, self.idle_timeout = options.get("call_timeout"), idle_timeout
        #: Whether there may be several workers. A single one must run its calls in their order.
        self._may_have_others = options.get("max_workers") != 1
        self._on, self._left_out = dict(options.get("on") or {}), LeftOut()
        self._packages.set_nodes((transport.first_url, self._on, options.get("env"), environment.fields.get("here")))
        #: False if every batch must be stored: the user has asked for copies, or calls write files, whose order matters.
        self.allows_direct = options.get("copies") is None and output is None and not options.get("here")
        self.printer, self.notices, self.copying = Printer(), Notices(), Copying()
        self._missed_edits = MissedEdits(environment.data_stamps, output.has_written if output else lambda _: False)
        self._file_checks = FileChecks(environment.out, self._missed_edits.is_outdated)
        self._programs = Programs(transport, environment.fields)
        #: The node selector of a job that had to move because its nodes cannot run calls.
        self._selector: dict[str, str] | None = None
        #: Receives the answer to a batch without calls, which asks what packages a node lacks.
        self._probe: TimedFuture[None] | None = None
        self.lock = threading.RLock()
        #: An upload leaves out what the executor's other jobs have, so none of them may be deleted while this is held.
        self.uploading = threading.Lock()
        #: For the requests that remove a job at its end.
        self.parting = WaitLimit()
        self._backlog = Backlog(environment.calls_per_process)
        self._lanes: list[Lane] = []
        #: The lanes that began before the interpreter was shipped. Their failures say nothing about the nodes any more.
        self._outdated: list[Lane] = []
        self.workers = options.get("max_workers") or 1
        #: The version of the user's modules that the open lane runs, and its packages.
        self._code: Code | None = None
        self._selection: Selection | None = None
        self._warned: set[str] = set()
        #: The images of container workers in which the jobs have run.
        self._images: set[str] = set()
        self._has_named_idle = False
        self.loop = 0
        #: The name of the last submitted function, after which the next job is named.
        self.title: str = ""
        #: A forked child must leave the jobs alone, because they are its parent's.
        self.process = os.getpid()
        self.has_replies = self.is_shut_down = self.is_terminated = False
        self.has_finished = threading.Event()

    def add(self, groups: list[Group]) -> None:
        check_process(self.process)
        if threading.current_thread() is threading.main_thread():
            self.notices.show()  # The program may never take the earlier results.
        with self.lock:
            if self.is_shut_down:
                raise RuntimeError("cannot schedule new futures after shutdown")
            is_idle = self._is_idle()
            if groups and not is_idle:
                self._missed_edits.note_call()
            elif is_idle:
                self._missed_edits.note_idle()
            _outcomes.show_notes(self._missed_edits.notes(is_idle), self._warned)
            code = self._environment.snapshot(is_idle)
            for group in groups:
                group.code, group.submitted = code, time.time_ns()
            is_first = groups and not self._lanes and not self._probe
            if is_first and total_size(groups[0].values) > MAX_BYTES and self._packages.may_be_missing():
                # Asks for missing packages first. Otherwise the large values would be uploaded again for the job that has them.
                self._probe = TimedFuture()
                self._backlog.add([Group(self._probe, None, b"", [b""], code=code, is_alone=True)])
            self._backlog.add(groups)
        self._dispatch()

    def shut_down(self, wait: bool, cancel_futures: bool = False, waits_offline: bool = True) -> None:
        """Without `waits_offline`, the unfinished calls are cancelled if the network is lost."""
        if self.process != os.getpid():
            return
        with self.lock:
            self.is_shut_down = True
            groups = self._backlog.take_all() if cancel_futures else []
            self._backlog.put_back([group for group in groups if group.was_sent])
        fail([group for group in groups if not group.was_sent], CancelledError())
        self._dispatch()
        try:
            # A future's callback would wait for itself.
            if wait and threading.current_thread().name != RESULT_THREAD:
                while not self.has_finished.wait(None if waits_offline else STEP_SECONDS):
                    if self.transport.is_offline:
                        self.terminate()
                self.notices.show()
        except KeyboardInterrupt:
            if not self.is_terminated:
                self.terminate()
            raise

    def terminate(self) -> None:
        if self.process != os.getpid():
            return
        with self.lock:
            self.is_shut_down = self.is_terminated = True
            self.parting.end(at_once=self.transport.is_offline)
            for lane in self._lanes:
                lane.stop(CancelledError("the executor was terminated"))
        self.shut_down(wait=True, cancel_futures=True)

    def stop_abandoned_jobs(self) -> None:
        """Kills calls whose results are no longer wanted, unless their job has others too: only a whole job can be stopped."""
        with self.lock:
            for lane in self._lanes:
                if lane.unanswered and not any(group.receiver.start() for groups in lane.unanswered.values() for group in groups):
                    lane.stop(None)

    def _dispatch(self) -> None:
        """Sends batches while there is room for them, and finishes a shutdown."""
        failed: list[Group] = []
        error: BaseException = CancelledError("the executor was terminated")
        with self.lock:
            while self._has_room() and not self.is_terminated and (groups := self._backlog.take_batch(self.workers)):
                try:
                    self._send(groups)
                except (RuntimeError, OSError) as problem:  # No thread can start, as while the interpreter exits.
                    failed, error = groups + self._backlog.take_all(), problem
            if self.is_terminated:
                failed = self._backlog.take_all()
        fail(failed, error)
        with self.lock:
            if not self.is_shut_down or self._backlog or any(lane.is_busy for lane in self._lanes):
                return
            for lane in self._lanes:
                lane.close()
            if not self._lanes and not self.has_finished.is_set():
                self._on_finish(self)
                self.has_finished.set()

    def _is_idle(self) -> bool:
        return not self._backlog and not any(lane.unanswered for lane in self._lanes)

    def _has_room(self) -> bool:
        if self._probe and self._probe.running():
            return False
        load = sum(sum(lane.loads.values()) for lane in self._lanes)
        return load < BATCHES_PER_WORKER * self.workers and sum(lane.unsent_bytes for lane in self._lanes) < _UNSENT_BYTES

    def _send(self, groups: list[Group]) -> None:
        lane = self._lane_for(groups[0].code)
        values, groups[0].packs = lane.delivery.place([group.values for group in groups])
        forecast = groups[0].forecast = self._backlog.forecast(groups[0])
        groups[0].ticket = _pids.tickets.take(self.workers)
        calls = [(group.definitions, group.function, arguments) for group in groups for arguments in group.arguments]
        batch = Batch(
            calls=[] if groups[0].receiver is self._probe else calls,
            budget=3 * target_seconds(groups[0]),
            call_timeout=self.call_timeout,
            room=REPLY_BYTES,
            values=values,
            modules=self._packages.needed,
            forecast=forecast,
            ticket=groups[0].ticket,
            loop=self.loop,
            may_return=self._may_have_others,
            reach=self._environment.reach,
            programs=self._programs.elsewhere,
        )
        lane.send(groups, encode(batch), forecast is not None, self.workers)

    def _lane_for(self, code: Code | None) -> Lane:
        """Finds or starts the job for calls with this version of the user's modules."""
        assert code is not None
        selection, lane = self._packages.selection(), next((lane for lane in self._lanes if lane.is_open), None)
        # A job's files are fixed, so new modules and packages need a new job.
        if lane and code is self._code and selection is self._selection:
            return lane
        self._code, self._selection = code, selection
        if lane:
            lane.close()

        def files() -> tuple[Tree, list[Layer]]:
            tree = self._environment.tree(code, selection, ())
            return self._output.folders(tree) | tree if self._output else tree, self._environment.layers(selection, tree)

        options = self._environment.fields | {"nodeSelector": self._selector or self._on or None}
        earlier = self._lanes[-1] if self._lanes else None
        lane = Lane(self, options, files, Delivery(earlier.delivery if earlier else None))
        if earlier:
            earlier.successor = lane
        self._lanes.append(lane)
        return lane

    def _on_status(self, lane: Lane, job: Job, status: dict[str, Any]) -> None:
        if lane in self._outdated:
            return
        self._note_image(status.get("workerImage"))
        self._has_named_idle = self._has_named_idle or log_idle_workers(status)
        self._left_out.learn(job._transport, job._path, status)
        if not self._ship_interpreter(status):
            self.workers = max(1, status["parallel"] - sum(node in self._left_out.reasons for node in leaf_nodes(status)))
            self._dispatch()

    def _note_image(self, image: str | None) -> None:
        """The cluster keeps each job in one image, but an executor may have several jobs."""
        with self.lock:
            if image and image not in self._images:
                if self._images:
                    log.warning("coterie: the workers' image has changed, so this executor's further calls run in %s", image)
                self._images.add(image)

    def _ship_interpreter(self, status: dict[str, Any]) -> bool:
        """Restarts the jobs with the client's Python if all of their nodes lack it. Returns whether it has."""
        with self.lock:
            if not (self._left_out.lack_python(leaf_nodes(status)) and self._packages.ship_interpreter()):
                return False
            # The shipped interpreter has no packages, so those that calls need go along.
            self._packages.ship(None, is_generous=False)
            self._packages.remember(has_worked=True)
            self._left_out = LeftOut()
            self._selector = None
            self._outdated = self._lanes.copy()
            for lane in self._lanes:
                lane.stop(None)
            return True

    def _on_result(self, lane: Lane, groups: list[Group], result: ShardResult) -> None:
        """If this raises, the lane fails the calls that are still in `groups`."""
        if groups[0].receiver is self._probe:
            return self._on_probe(result)
        if not result.ok and lane in self._outdated:
            return self._on_unanswered(groups, None)
        if not result.ok and NO_PROGRAM in result.stderr:
            return self._on_no_program(lane, groups, result)
        if not result.ok:
            is_unfit = self._left_out.note(result.node, result.stderr)
            return self._on_unfit(lane, groups, result) if is_unfit else self._on_lost(groups, result)
        reply = decode_reply(result.output)
        self.has_replies = True
        if not reply.news.has_used_ticket:
            _pids.tickets.give_back(groups[0].ticket)
        submitted = [group.submitted for group in groups for _ in group.arguments] if reply.news.uses else []
        reply, outcomes = self._file_checks.apply(reply, decode_outcomes(reply.outcomes), submitted.__getitem__)
        answered, again, failed = self._match(lane, groups, outcomes, result.node)
        times: defaultdict[object, list[float]] = defaultdict(list)
        for group, own in answered:
            times[group.key] += [outcome.seconds for outcome in own]
        file_seconds = sum(len(file.data) for file in reply.files) / BYTES_PER_SECOND / max(1, len(outcomes))
        with self.lock:
            for key, seconds in times.items():
                self._backlog.observe(key, sum(seconds) / len(seconds) + file_seconds)
            if self._backlog.revise(groups[0].forecast, [outcome.seconds for outcome in outcomes]):
                # Each batch that was sent ahead may occupy a worker now.
                for each in self._lanes:
                    each.loads = dict.fromkeys(each.loads, BATCHES_PER_WORKER)
            self._backlog.put_back(again)
            groups[:] = [group for group, _ in reversed(answered)]
            edits = self._missed_edits.notes(self._is_idle())
        for group, error in failed:
            fail([group], error)
        try:
            with self.notices.keeping():
                self.copying.note_reply(answered, reply.news)
                self._take_side_effects(reply, result, edits)
        except (OSError, CoterieError) as problem:
            return fail(groups[::-1], problem)
        for group, own in answered:
            if isinstance(group.receiver, TimedFuture):
                group.receiver.cost = group.cost(own[0].seconds, len(own[0].payload))
            results = _outcomes.results(own, result.node, self.call_timeout, self._packages.remedy)
            groups.pop().receiver.deliver(group.first, results)

    def _take_side_effects(self, reply: Reply, result: ShardResult, notes: list[str]) -> None:
        """Shows what the calls have printed, warns, and writes their files."""
        _outcomes.show(reply, result.node, self.printer, self._warned)
        _outcomes.show_notes([*notes, *self._left_out.notes()], self._warned)
        if self._output is None:
            _outcomes.check_files(result.discarded, result.node, "pass out= to get them", self._warned, self._environment.is_unshipped)
        else:
            _outcomes.show_notes(self._output.write(reply.files, reply.worker), self._warned)
            self._output.check()

    def _match(self, lane: Lane, groups: list[Group], outcomes: list[Outcome], node: str) -> _Matched:
        """Divides a batch into the calls that have ended, those that must be sent again, and those that cannot get their values."""

        def kind_of(outcome: Outcome) -> int:
            program = outcome.kind == Kind.RAISED and pickle.loads(outcome.payload).missing_program
            return Kind.NEEDS_PROGRAM if program and self._programs.find(program, node) else outcome.kind

        answered, again, failed, rest = [], [], [], iter(outcomes)
        for group in groups:
            end = 0
            for kind, run in itertools.groupby(itertools.islice(rest, len(group.arguments)), kind_of):
                own = list(run)
                part, end = group.part(end, end + len(own)), end + len(own)
                if kind == Kind.NEEDS_PACKAGES:
                    self._on_needs(pickle.loads(own[0].payload))
                elif kind == Kind.NEEDS_VALUES:
                    if error := self._on_miss(lane, part, groups[0].packs, own[0]):
                        failed.append((part, error))
                        continue
                elif kind == Kind.TOO_MANY_FILES:
                    part.is_alone = True
                elif kind != Kind.NEEDS_PROGRAM:
                    answered.append((part, own))
                    continue
                again.append(part)
            if end < len(group.arguments):
                again.append(group.part(end))
        return answered, again, failed

    def _on_miss(self, lane: Lane, group: Group, packs: Sequence[Pack], outcome: Outcome) -> CoterieError | None:
        """Takes calls whose worker lacked a pack of their batch. Returns an error if sending them again would not help."""
        name, _, reason = outcome.text.partition(" ")
        pack = next((pack for pack in packs if pack.name == name), None)
        with self.lock:
            for each in [pack] if pack else packs:
                lane.delivery.forget(each)
            if pack and pack.error and pack.error.code == "tooLarge" and lane.frees_room():
                return None
        if pack and not any(value.digest in pack.offsets for value in group.values):
            return None
        group.misses += 1
        if group.misses < _MOST_MISSES:
            return None
        if pack and pack.error:
            return CoterieError(pack.error.code, f"the cluster cannot take the call's data: {pack.error.message}", pack.error.hint)
        return CoterieError("failed", f"workers cannot get the call's data: {reason}")

    def _on_probe(self, result: ShardResult) -> None:
        """Ships the packages that the worker lacks. A failed probe is ignored, because the calls will show the reason."""
        assert self._probe
        for outcome in decode_outcomes(decode_reply(result.output).outcomes) if result.ok else ():
            self._on_needs(pickle.loads(outcome.payload))
        self._probe.set_result(None)

    def _on_needs(self, needs: Needs) -> None:
        with self.lock:
            self._packages.need(needs.modules)
            has_changed = self._packages.ship(needs.platform, is_generous=needs.has_interrupted)
            if has_changed:
                self._packages.remember(has_worked=True)
        if has_changed and needs.has_interrupted:
            message = "coterie: a call has imported %s, so it starts again on new workers (pass packages=%s to ship it at once)"
            log.warning(message, ", ".join(needs.modules), needs.modules)

    def _on_unfit(self, lane: Lane, groups: list[Group], result: ShardResult) -> None:
        """Handles a batch whose attempts were all on nodes that cannot run it: tries again, on another node if necessary."""
        assert lane.job
        self._left_out.learn(lane.job._transport, lane.job._path, status := lane.job.status())
        is_current = lane.options["nodeSelector"] == (self._selector or self._on or None)
        if not self._ship_interpreter(status) and is_current and self._left_out.reasons.keys() >= set(leaf_nodes(status)):
            selector = self._left_out.elsewhere(lane.job._transport, self._on)
            with self.lock:
                if selector is None:
                    self._left_out, self._selector = LeftOut(), None  # The next call tries all nodes again.
                    self._packages.remember(has_worked=False)
                    failure = {"shard": None, "error": "no node can run the calls", "node": result.node, "stderr": result.stderr}
                    raise JobFailed(status | {"state": "failed", "failures": [failure]})
                self._selector = selector
                lane.stop(None)
        with self.lock:
            self._backlog.put_back(groups)

    def _on_no_program(self, lane: Lane, groups: list[Group], result: ShardResult) -> None:
        """Handles a batch whose attempts were all on nodes without a program, by moving to the node that is known to have it."""
        program = result.stderr.rpartition(NO_PROGRAM)[2].partition("\n")[0]
        node = self._programs.find(program, result.node)
        with self.lock:
            if node and len(groups) == len(groups[0].arguments) == 1:
                self._selector = self._on | {HOSTNAME: node}
                lane.close()
            for group in groups:  # Each may need another program.
                group.is_alone = True
            self._backlog.put_back(groups)

    def _on_lost(self, groups: list[Group], result: ShardResult) -> None:
        """Handles a batch whose worker died on every attempt, as for lack of memory. Its calls run alone, to find the one at fault."""
        if len(groups) == len(groups[0].arguments) == 1:
            said = without_pieces(result.stderr)[-2000:]
            return fail(groups, WorkerCrashed(f"the worker on {result.node} failed: {result.error}\n{said}".rstrip()))
        for group in groups:
            group.is_alone = True
        with self.lock:
            self._backlog.put_back(groups)

    def _on_unanswered(self, groups: list[Group], error: BaseException | None) -> None:
        """Takes the calls of a job that has ended. Without an error, they are sent again."""
        with self.lock:
            if error is None and not (groups and groups[0].receiver is self._probe):
                return self._backlog.put_back(groups)
            if groups:
                groups += self._backlog.take_all()
        fail(groups, error or CancelledError())

    def _on_end(self, lane: Lane) -> None:
        with self.lock:
            self._lanes.remove(lane)
            self._outdated = [each for each in self._outdated if each is not lane]
        self._dispatch()
