"""The leaf command of an executor: reads batches as frames from standard input, and writes a reply to each.

Calls run in a child process, which appends each outcome to a file. If the child dies, the outcomes so far are kept, only the call
that was running fails, the programs that it has started are killed, and the next batch gets a new child.

A durable map has a batch for each call. The child gets those that have arrived as one, and goes on for as long as the calls are *quiet*:
they return a value, and print nothing. So whatever else the child reports belongs to its last call.
"""

from __future__ import annotations

import contextlib
import errno
import faulthandler
import itertools
import os
import pickle
import secrets
import select
import signal
import sys
import tempfile
import time
import traceback
from typing import BinaryIO, NoReturn

from .._files._written import Strays, TemporaryFiles, Watch
from .._protocol import (
    NO_PROGRAM,
    PRINTED_BYTES,
    RECORD_BYTES,
    SLOW_SECONDS,
    START,
    STREAM_BYTES,
    UNFIT,
    UNFIT_EXIT,
    Batch,
    Kind,
    Needs,
    News,
    Outcome,
    Platform,
    Raised,
    Reply,
    Start,
    decode_outcomes,
    encode,
    encode_reply,
    encode_stored,
)
from .._replies._logs import Forwarder
from .._replies._printing import Relay
from .._state import _variables
from . import _calls, _frames, _pids, _unfinished
from ._host_files import HostFolder, HostWrites
from ._imports import Imports
from ._open_files import OpenFiles
from ._processes import IS_ON_HOST, Group, kill_tree
from ._value_files import PackFiles, PackMissing, has_packs

_POLL_SECONDS = 0.05
_SLOW_START_SECONDS = 20
#: The leaf sizes its requests by the pace of the answers, so those of a durable map are not held back for longer.
_QUIET_SECONDS = 0.01
#: The cluster does not retry a shard that ends with this code.
_FAILED_EXIT = 65
#: The child's last answer if the disk has no room for its outcomes or printed text.
_DISK_FULL = b"full"


class _Spool:
    """A file that the child appends to and the parent empties."""

    def __init__(self) -> None:
        descriptor, path = tempfile.mkstemp()
        self.file = open(path, "a+b")
        os.close(descriptor)
        os.unlink(path)

    def stamp(self) -> tuple[int, int]:
        """The size and the time, of which one changes with each write and `touch`."""
        status = os.fstat(self.file.fileno())
        return status.st_size, status.st_mtime_ns

    def touch(self) -> None:
        os.utime(self.file.fileno(), ns=(0, time.time_ns()))

    def take(self) -> bytes:
        return self.take_end(sys.maxsize)[0]

    def take_end(self, limit: int) -> tuple[bytes, int]:
        """The last `limit` bytes, and the size of all."""
        size, _ = self.stamp()
        if not size:
            return b"", 0
        omitted = self.file.seek(max(0, size - limit))
        data = self.file.read(size - omitted)
        self.file.truncate(0)
        return data, size


class _Child:
    def __init__(self, worker: _Worker, ticket: int | None) -> None:
        self._group = Group()
        self._worker, self._outcomes = worker, worker.outcomes
        worker.missing.take()
        self._status: int | None = None
        self._has_timed_out = False
        (their_input, our_output), (our_input, their_output) = os.pipe(), os.pipe()
        self._pid = _pids.fork(ticket)
        if self._pid == 0:
            os.setpgid(0, self._group.id)
            os.close(self._group.lifeline)
            os.close(our_input)
            os.close(our_output)
            os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
            os.dup2(worker.stdout.file.fileno(), 1)
            os.dup2(worker.stderr.file.fileno(), 2)
            self._serve(open(their_input, "rb"), open(their_output, "wb"))
        os.close(their_input)
        os.close(their_output)
        self._requests, self._answers = open(our_output, "wb"), open(our_input, "rb")
        self._has_started = self._is_known_as_slow = False

    def await_start(self, may_give_up: bool) -> bool:
        """Waits for the initializer, which has no time limit. Returns False if that is slow, and the wait was given up."""
        slow_at = time.monotonic() + _SLOW_START_SECONDS
        while not self._has_started:
            self._worker.relay.poll()
            if self.has_ended() or select.select([self._answers], [], [], _POLL_SECONDS)[0]:
                self._await_answer(None)
                self._has_started = True
            elif time.monotonic() > slow_at:
                if not self._is_known_as_slow:
                    self._is_known_as_slow = True
                    place = os.environ.get("COTERIE_NODE", "a node")
                    notice = f"coterie: a worker on {place} has been in its initializer or imports for over {_SLOW_START_SECONDS} s\n"
                    os.write(self._worker.stderr.file.fileno(), notice.encode())
                if may_give_up:
                    return False
        return True

    def _serve(self, requests: BinaryIO, answers: BinaryIO) -> NoReturn:
        try:
            faulthandler.enable()
            self._worker.host_writes.watch()
            runner = self._worker.prepare_child()
            _frames.write(answers, b"")
            while request := _frames.read(requests):
                self._worker.run_calls(runner, pickle.loads(request))
                news = runner.news()
                news = news._replace(notes=[*news.notes, *self._worker.host_writes.notes()])
                if self._worker.open_files:
                    news = news._replace(notes=[*news.notes, *self._worker.open_files.flush(), *_unfinished.notes()])
                _frames.write(answers, encode(news))
                if news.is_spent:
                    break
        except BaseException as error:
            with contextlib.suppress(Exception):
                if isinstance(error, OSError) and error.errno in (errno.ENOSPC, errno.EDQUOT):
                    _frames.write(answers, _DISK_FULL)
                    requests.read()  # The parent ignores the answer of a child that has failed.
                traceback.print_exc()
            os._exit(1)
        os._exit(0)

    def has_ended(self, wait: bool = False) -> bool:
        if self._status is None:
            pid, status = os.waitpid(self._pid, 0 if wait else os.WNOHANG)
            if pid:
                self._status = os.waitstatus_to_exitcode(status)
                self._group.kill()
        return self._status is not None

    def _await_answer(self, call_timeout: float | None) -> bytes | None:
        """Waits for the child's answer, and kills it if a call exceeds the timeout. Returns None if the child has ended."""
        began, seen = time.monotonic(), None
        # The end of the pipe is not enough to notice a crash: a process that a call has forked keeps it open.
        while not self.has_ended():
            self._worker.relay.poll()
            if select.select([self._answers], [], [], _POLL_SECONDS)[0]:
                if (answer := _frames.read(self._answers)) == _DISK_FULL:
                    print("coterie: the node's disk has no room for the calls' results", file=sys.stderr)
                    sys.exit(UNFIT_EXIT)
                if answer is not None:
                    return answer
                self.has_ended(wait=True)
            elif (stamp := (self._outcomes.stamp(), self._worker.answer_quiet_calls())) != seen:
                began, seen = time.monotonic(), stamp
            elif call_timeout is not None and time.monotonic() - began > call_timeout:
                self._has_timed_out = True
                kill_tree(self._pid)
                self.has_ended(wait=True)
        # A child that has made its last call answers and exits, and may do both before the first look.
        if self._status == 0 and select.select([self._answers], [], [], 0)[0]:
            return _frames.read(self._answers)
        return None

    def run(self, batch: Batch) -> tuple[bytes, News]:
        """Runs a batch in the child. Returns the encoded outcomes, and the child's news."""
        began = time.monotonic()
        with contextlib.suppress(BrokenPipeError):
            _frames.write(self._requests, encode(batch))
        if answer := self._await_answer(batch.call_timeout):
            news: News = pickle.loads(answer)
            if news.is_spent:
                self.has_ended(wait=True)
            return self._outcomes.take(), news
        outcomes = decode_outcomes(self._outcomes.take())
        missing = self._worker.missing.take().decode().split()
        is_cut = len(outcomes) < (1 if self._worker.is_durable else len(batch.calls))
        if is_cut and missing:
            outcomes.append(_needs(missing, has_interrupted=True))
        elif is_cut:
            kind = Kind.TIMED_OUT if self._has_timed_out else Kind.CRASHED
            outcomes.append(Outcome(kind, time.monotonic() - began, self._ending().encode()))
        return b"".join(outcome.encode() for outcome in outcomes), News()

    def _ending(self) -> str:
        assert self._status is not None
        place = f"the call's process on {os.environ.get('COTERIE_NODE', 'a node')}"
        if self._status >= 0:
            return f"{place} exited with code {self._status}"
        cause = "; it may have run out of memory" if self._status == -signal.SIGKILL else ""
        return f"{place} was killed by signal {-self._status} ({signal.strsignal(-self._status)}){cause}"


def _needs(modules: list[str], has_interrupted: bool) -> Outcome:
    return Outcome(Kind.NEEDS_PACKAGES, 0, encode(Needs(modules, Platform.here(), has_interrupted)))


def _missing_programs(outcomes: bytes) -> list[str | None]:
    return [pickle.loads(outcome.payload).missing_program for outcome in decode_outcomes(outcomes) if outcome.kind == Kind.RAISED]


class _Worker:
    def __init__(self, start: Start) -> None:
        self._start, self._imports, self.is_durable = start, Imports(start.manifest), start.is_durable
        if blocker := self._imports.blocker():
            print(UNFIT + blocker, file=sys.stderr)
            sys.exit(UNFIT_EXIT)
        self._name = f"{os.environ.get('COTERIE_NODE', 'node')}-{secrets.token_hex(3)}"
        self.outcomes, self.stdout, self.stderr, self._records, self.missing = (_Spool() for _ in range(5))
        self._host_folder = HostFolder(start.out if IS_ON_HOST else (), start.inodes)
        self.host_writes = HostWrites(start.folders if IS_ON_HOST and not start.here else (), start.out, start.inodes)
        self._watch = Watch(() if IS_ON_HOST else start.out) if start.returns_files else None
        self.open_files = OpenFiles(self._watch.name_of) if self._watch else None
        self._strays = Strays(start.folders, start.out)
        self._temporary = TemporaryFiles([*start.folders, *start.out], may_be_shared=start.here is not None)
        self._child: _Child | None = None
        self._batches = (f"{self._name}/{number}" for number in itertools.count())
        self._packs = PackFiles()
        # Not sys.stdout, whose buffer the child inherits.
        self._replies = open(1, "wb", closefd=False)
        #: The outcomes of a durable map's quiet calls, and how many bytes and calls of the present batch have been answered.
        self._quiet, self._quiet_bytes, self._quiet_calls = _Spool(), 0, 0
        self.relay = Relay([], None)
        #: The last `Batch.forecast` in which this worker has met a slow call.
        self._refuted = -1

    def prepare_child(self) -> _calls.CallRunner:
        child = os.getpid()

        def interrupt(module: str) -> None:
            """Kills the child for a missing package. The code could catch an exception, and go on without what it has in the client."""
            os.write(self.missing.file.fileno(), f"{module}\n".encode())
            os.kill(child, signal.SIGKILL)
            os._exit(1)  # Reached only in a process that a call has forked.

        _variables.adopt(self._start.variables)
        time.tzset()
        Forwarder(self._records.file.fileno()).install(self._start.log_levels, self._start.loggers)
        if self._start.manifest.offered and not self._start.is_durable:
            self._imports.watch(interrupt)
        return _calls.CallRunner(self._imports, self._start)

    def run_calls(self, runner: _calls.CallRunner, batch: Batch) -> None:
        """In the child."""
        spools = self.stdout, self.stderr, self._records
        _calls.restart_timeout = None if batch.call_timeout is None else self.outcomes.touch
        for outcome, has_next in runner.run(batch):
            is_quiet = self._start.is_durable and has_next and not any(spool.stamp()[0] for spool in spools)
            _frames.append((self._quiet if is_quiet else self.outcomes).file.fileno(), outcome)
            if self._start.is_durable and not is_quiet:
                return

    def answer_quiet_calls(self) -> int:
        """Returns how many calls of the present batch were quiet so far."""
        if (size := self._quiet.stamp()[0] - self._quiet_bytes) > 0:
            for outcome in decode_outcomes(os.pread(self._quiet.file.fileno(), size, self._quiet_bytes)):
                self._write(Reply(data := outcome.encode(), b"", b"", b"", News(), [], self._name, "", (0, 0, 0)))
                self._quiet_bytes, self._quiet_calls = self._quiet_bytes + len(data), self._quiet_calls + 1
            self._replies.flush()
        return self._quiet_calls

    def _write(self, reply: Reply) -> None:
        parts = [encode_stored(reply)] if self._start.is_durable else encode_reply(reply)
        _frames.write_answer(self._replies, parts, in_pieces=has_packs())

    def serve(self) -> None:
        for requests in _frames.arrivals(0):
            batches: list[Batch] = list(map(pickle.loads, requests))
            while batches:
                batch = batches[0]
                if self._start.is_durable and not self._start.returns_files and len(batches) > 1:
                    values = {digest: value for each in batches for digest, value in each.values.items()}
                    batch = batch._replace(calls=[each.calls[0] for each in batches], values=values, budget=_QUIET_SECONDS)
                self._quiet_bytes = self._quiet_calls = 0
                self._write(self._answer(batch if has_packs() else batch._replace(room=min(batch.room, STREAM_BYTES))))
                self._replies.flush()
                del batches[: self._quiet_calls + 1]

    def _answer(self, batch: Batch) -> Reply:
        """The reply to the batch, or in a durable map to the call after the quiet ones."""
        name, spools = next(self._batches), (self.stdout, self.stderr, self._records)
        self.relay = Relay([spool.file.fileno() for spool in spools], None if self._start.is_durable else name)
        if missing := self._imports.missing(batch.modules):
            outcomes, news = _needs(missing, has_interrupted=False).encode(), News()
        elif not batch.calls or batch.forecast is not None and batch.forecast <= self._refuted:
            outcomes, news = b"", News()
        else:
            earlier = self._child
            began = time.monotonic()
            if self._child is None or self._child.has_ended():
                self._child = _Child(self, batch.ticket)
            outcomes, news = self._run(self._child, batch)
            news = news._replace(has_used_ticket=self._child is not earlier)
            timed = decode_outcomes(outcomes) if time.monotonic() - began >= SLOW_SECONDS else ()
            if batch.forecast is not None and any(outcome.seconds >= SLOW_SECONDS for outcome in timed):
                self._refuted = batch.forecast
        files = self._watch.take(batch.room - len(outcomes)) if self._watch else []
        if files is None:
            count = len(decode_outcomes(outcomes))
            outcomes = Outcome(Kind.TOO_LARGE if len(batch.calls) == 1 else Kind.TOO_MANY_FILES, 0, b"").encode() * count
        if strays := self._strays.notes() + self._host_folder.notes():
            news = news._replace(notes=[*news.notes, *strays])
        if batch.programs and (program := next(filter(batch.programs.__contains__, _missing_programs(outcomes)), None)):
            print(f"{NO_PROGRAM}{program}", file=sys.stderr)
            sys.exit(UNFIT_EXIT)
        if self._start.is_durable and (outcome := decode_outcomes(outcomes)[0]).kind != Kind.VALUE:
            self.relay.flush(RECORD_BYTES)
            sys.stderr.buffer.write(f"{self._failure(outcome, batch)}\n".encode(errors="replace"))
            sys.exit(UNFIT_EXIT if any(_missing_programs(outcomes)) else _FAILED_EXIT)
        news = news._replace(temporary_files=self._temporary.first())
        (stdout, stderr, records), sizes = zip(*map(_Spool.take_end, spools, (PRINTED_BYTES, PRINTED_BYTES, sys.maxsize)), strict=True)
        return Reply(outcomes, stdout, stderr, records, news, files or [], self._name, name, sizes)

    def _run(self, child: _Child, batch: Batch) -> tuple[bytes, News]:
        try:
            batch = batch._replace(paths=self._packs.paths(batch))
        except PackMissing as error:
            name, code, reason = error.args
            if code == "tooLarge":
                print(f"{UNFIT}it has no room for their data: {reason}", file=sys.stderr)
                sys.exit(UNFIT_EXIT)
            return Outcome(Kind.NEEDS_VALUES, 0, f"{name} {reason}".encode()).encode() * len(batch.calls), News()
        answer = child.run(batch) if child.await_start(batch.may_return) else (b"", News())
        if self.answer_quiet_calls() or self._quiet.stamp()[0]:
            self._quiet.file.truncate(0)
        return answer

    def _failure(self, outcome: Outcome, batch: Batch) -> str:
        if outcome.kind == Kind.RAISED:
            raised: Raised = pickle.loads(outcome.payload)
            module = (raised.missing_module or "").partition(".")[0]
            return f"{raised.traceback} ({self._imports.remedy(module)})" if module else raised.traceback
        if outcome.kind == Kind.TIMED_OUT:
            return f"the call ran for more than call_timeout={batch.call_timeout} s, and was killed"
        if outcome.kind == Kind.TOO_LARGE:
            return f"the call's result and files exceed {batch.room >> 20} MiB: return less, or use an Executor"
        return outcome.text.strip()


def main() -> None:
    start = Start()
    with contextlib.suppress(FileNotFoundError), open(START, "rb") as file:
        start = pickle.load(file)
    _Worker(start).serve()


if __name__ == "__main__":
    main()
