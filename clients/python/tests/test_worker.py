"""The worker alone, so that the tests choose which calls share a batch."""

import ctypes
import fcntl
import os
import pickle
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

import cloudpickle
import pytest
from clusters import CLIENT, TIMEOUT, until

from coterie._protocol import (
    FRAME,
    INITIALIZER,
    PRINTED_BYTES,
    START,
    Batch,
    Kind,
    Reply,
    Start,
    decode_outcomes,
    decode_reply,
    decode_stored,
    encode,
)
from coterie._replies._printing import Printer
from coterie._shipping._packing import Packer


def batch(*functions: Callable[[], object], budget: float = TIMEOUT, call_timeout: float | None = None, room: int = 1 << 20) -> Batch:
    return Batch([(b"", cloudpickle.dumps(function), pickle.dumps(((), {}))) for function in functions], budget, call_timeout, room)


def answers(directory: Path, batches: tuple[Batch, ...]) -> tuple[list[bytes], subprocess.CompletedProcess[bytes]]:
    frames = b"".join(FRAME.pack(len(data)) + data for data in map(encode, batches))
    command, environment = [sys.executable, "-u", "-m", "coterie._worker._main"], {"PYTHONPATH": str(CLIENT / "src")}
    done = subprocess.run(command, input=frames, capture_output=True, cwd=directory, env=environment, timeout=TIMEOUT)
    output, found = done.stdout, []
    while output:
        end = FRAME.size + FRAME.unpack_from(output)[0]
        found.append(output[FRAME.size : end])
        output = output[end:]
    return found, done


def run(directory: Path, *batches: Batch) -> list[Reply]:
    found, done = answers(directory, batches)
    assert done.returncode == 0, done.stderr
    return list(map(decode_reply, found))


def run_durable(directory: Path, *batches: Batch) -> tuple[list[Reply], str]:
    (directory / START).parent.mkdir()
    (directory / START).write_bytes(encode(Start(is_durable=True)))
    found, done = answers(directory, batches)
    return list(map(decode_stored, found)), done.stderr.decode()


def values(reply: Reply) -> list[object]:
    return [pickle.loads(item.payload) if item.kind == Kind.VALUE else Kind(item.kind).name for item in decode_outcomes(reply.outcomes)]


def test_a_crash_costs_only_its_own_call(tmp_path: Path) -> None:
    replies = run(tmp_path, batch(lambda: 1, lambda: os._exit(0), lambda: 3), batch(lambda: ctypes.string_at(0)), batch(lambda: 4))
    assert list(map(values, replies)) == [[1, "CRASHED"], ["CRASHED"], [4]]
    assert b"Segmentation fault" in replies[1].stderr


def test_a_batch_ends_when_its_time_is_used(tmp_path: Path) -> None:
    assert values(run(tmp_path, batch(lambda: 1, lambda: 2, budget=-1))[0]) == [1]


def test_a_call_that_runs_too_long_is_killed(tmp_path: Path) -> None:
    replies = run(tmp_path, batch(lambda: time.sleep(3600), lambda: 2, call_timeout=0.1), batch(lambda: 3))
    assert list(map(values, replies)) == [["TIMED_OUT"], [3]]


def test_a_timeout_and_the_end_of_the_worker_kill_the_programs_of_calls(tmp_path: Path) -> None:
    """Each program inherits a lock, which the next call can take only when that program has ended."""

    def start() -> None:
        with open("lock", "w") as file:
            fcntl.flock(file, fcntl.LOCK_EX)
            subprocess.run("sleep 300 &", shell=True, pass_fds=[file.fileno()])

    replies = run(tmp_path, batch(start), batch(lambda: time.sleep(3600), call_timeout=0.1), batch(start, call_timeout=30))
    assert list(map(values, replies)) == [[None], ["TIMED_OUT"], [None]]
    with open(tmp_path / "lock") as file:
        until(lambda: subprocess.run(["flock", "--nonblock", "0"], stdin=file).returncode == 0)


def test_a_failed_initializer_fails_every_call(tmp_path: Path) -> None:
    (tmp_path / INITIALIZER).parent.mkdir()
    for initializer, kind in (((int, ("text",)), "RAISED"), ((os._exit, (1,)), "CRASHED")):
        (tmp_path / INITIALIZER).write_bytes(Packer().initializer(*initializer)())
        assert list(map(values, run(tmp_path, batch(int), batch(int)))) == [[kind], [kind]]


def test_a_reply_never_exceeds_its_room(tmp_path: Path) -> None:
    replies = run(tmp_path, batch(lambda: bytes(2000), lambda: "x" * 500, lambda: 3, room=1000))
    assert values(replies[0]) == ["TOO_LARGE", "x" * 500]


def test_calls_cannot_disturb_the_frames(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    calls = batch(lambda: sys.stdin.read(), lambda: os.system("echo shell"), lambda: os.write(2, bytes(PRINTED_BYTES + 5)))
    first, second = run(tmp_path, calls, batch(lambda: print("later")))
    assert (values(first), first.stdout, second.stdout, second.stderr) == (["", 0, PRINTED_BYTES + 5], b"shell\n", b"later\n", b"")
    Printer().show_reply(first)
    assert capsys.readouterr().err == "[5 bytes of output omitted]\n" + "\0" * PRINTED_BYTES
