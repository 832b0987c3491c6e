"""The leaf command of an executor: reads batches as frames from standard input, and writes a reply to each.

Calls run in a child process, which appends each outcome to a file. If the child dies, the outcomes so far are kept, only the call
that was running fails, the programs that it has started are killed, and the next batch gets a new child.
"""

from __future__ import annotations

import contextlib
import faulthandler
import os
import pickle
import select
import signal
import sys
import tempfile
import time
import traceback
from typing import BinaryIO, NoReturn

from ._calls import CallRunner
from ._protocol import FRAME, PRINTED_BYTES, Batch, Kind, Outcome, Reply, decode_outcomes, encode

_POLL_SECONDS = 0.05


def _read_frame(stream: BinaryIO) -> bytes | None:
    header = stream.read(FRAME.size)
    return stream.read(FRAME.unpack(header)[0]) if len(header) == FRAME.size else None


def _write_frame(stream: BinaryIO, data: bytes) -> None:
    stream.write(FRAME.pack(len(data)))
    stream.write(data)
    stream.flush()


class _Spool:
    """A file that the child appends to and the parent empties."""

    def __init__(self) -> None:
        descriptor, path = tempfile.mkstemp()
        self.file = open(path, "a+b")
        os.close(descriptor)
        os.unlink(path)

    @property
    def size(self) -> int:
        return os.fstat(self.file.fileno()).st_size

    def take(self, limit: int = sys.maxsize) -> bytes:
        """The last `limit` bytes."""
        size = self.size
        if not size:
            return b""
        omitted = self.file.seek(max(0, size - limit))
        data = self.file.read(size - omitted)
        self.file.truncate(0)
        return b"[%d bytes of output omitted]\n%b" % (omitted, data) if omitted else data


class _Group:
    """A process group for the child and the programs that its calls start.

    A signal to the worker's own group does not reach it, so its leader does nothing but kill it when the worker has ended.
    """

    def __init__(self) -> None:
        watched, self.lifeline = os.pipe()
        self.id = os.fork()
        if self.id == 0:
            try:
                os.setpgid(0, 0)
                os.dup2(watched, 0)
                os.closerange(1, self.lifeline + 1)
                os.read(0, 1)
                os.killpg(0, signal.SIGKILL)
            finally:
                os._exit(1)
        os.close(watched)
        os.setpgid(self.id, self.id)

    def kill(self) -> None:
        os.killpg(self.id, signal.SIGKILL)
        os.close(self.lifeline)
        os.waitpid(self.id, 0)


class _Child:
    def __init__(self, outcomes: _Spool, stdout: _Spool, stderr: _Spool) -> None:
        self._group = _Group()
        self._outcomes = outcomes
        self._status: int | None = None
        self._has_timed_out = False
        (their_input, our_output), (our_input, their_output) = os.pipe(), os.pipe()
        self._pid = os.fork()
        if self._pid == 0:
            os.setpgid(0, self._group.id)
            os.close(self._group.lifeline)
            os.close(our_input)
            os.close(our_output)
            os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
            os.dup2(stdout.file.fileno(), 1)
            os.dup2(stderr.file.fileno(), 2)
            self._serve(open(their_input, "rb"), open(their_output, "wb"))
        os.close(their_input)
        os.close(their_output)
        self._requests, self._answers = open(our_output, "wb"), open(our_input, "rb")
        # The initializer does not count towards the timeout of the first call.
        self._await_answer(None)

    def _serve(self, requests: BinaryIO, answers: BinaryIO) -> NoReturn:
        try:
            faulthandler.enable()
            runner = CallRunner()
            _write_frame(answers, b"")
            while request := _read_frame(requests):
                for outcome in runner.run(pickle.loads(request)):
                    self._outcomes.file.write(outcome)
                    self._outcomes.file.flush()
                _write_frame(answers, pickle.dumps((runner.new_versions(), runner.new_notes())))
        except BaseException:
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
        """None if the child has ended."""
        began, size = time.monotonic(), 0
        # The end of the pipe is not enough to notice a crash: a process that a call has forked keeps it open.
        while not self.has_ended():
            if select.select([self._answers], [], [], _POLL_SECONDS)[0]:
                if (answer := _read_frame(self._answers)) is not None:
                    return answer
                self.has_ended(wait=True)
            elif self._outcomes.size != size:
                began, size = time.monotonic(), self._outcomes.size
            elif call_timeout is not None and time.monotonic() - began > call_timeout:
                self._has_timed_out = True
                os.kill(self._pid, signal.SIGKILL)
                self.has_ended(wait=True)
        return None

    def run(self, request: bytes) -> tuple[bytes, tuple[dict[str, str], list[str]]]:
        """The encoded outcomes, and the versions of new packages with the new warnings."""
        batch: Batch = pickle.loads(request)
        began = time.monotonic()
        with contextlib.suppress(BrokenPipeError):
            _write_frame(self._requests, request)
        if news := self._await_answer(batch.call_timeout):
            return self._outcomes.take(), pickle.loads(news)
        outcomes = list(decode_outcomes(self._outcomes.take()))
        if len(outcomes) < len(batch.calls):
            kind = Kind.TIMED_OUT if self._has_timed_out else Kind.CRASHED
            outcomes.append(Outcome(kind, time.monotonic() - began, self._ending().encode()))
        return b"".join(outcome.encode() for outcome in outcomes), ({}, [])

    def _ending(self) -> str:
        assert self._status is not None
        place = f"the call's process on {os.environ.get('COTERIE_NODE', 'a node')}"
        if self._status >= 0:
            return f"{place} exited with code {self._status}"
        cause = "; it may have run out of memory" if self._status == -signal.SIGKILL else ""
        return f"{place} was killed by signal {-self._status} ({signal.strsignal(-self._status)}){cause}"


def main() -> None:
    outcomes, stdout, stderr = _Spool(), _Spool(), _Spool()
    child: _Child | None = None
    # Not sys.stdin and sys.stdout, whose buffers the child inherits.
    requests, replies = open(0, "rb", closefd=False), open(1, "wb", closefd=False)
    while request := _read_frame(requests):
        if child is None or child.has_ended():
            child = _Child(outcomes, stdout, stderr)
        encoded, news = child.run(request)
        _write_frame(replies, encode(Reply(encoded, stdout.take(PRINTED_BYTES), stderr.take(PRINTED_BYTES), *news)))


if __name__ == "__main__":
    main()
