"""Faults of a host's disk and wall clock, for running processes. Needs root, strace, e2fsprogs and libfaketime."""

import contextlib
import shutil
import signal
import subprocess
from collections.abc import Iterator, Sequence
from pathlib import Path

import hosts
from cluster import TIMEOUT, Failure, stop, until

# Coterie syncs its journal with pwritev2(RWF_DSYNC).
SYNC_CALLS = "fsync,fdatasync,pwritev2"


def is_traced(pid: int) -> bool:
    return all("TracerPid:\t0\n" not in status.read_text() for status in Path(f"/proc/{pid}/task").glob("*/status"))


@contextlib.contextmanager
def slow_syncs(pids: Sequence[int], milliseconds: int) -> Iterator[None]:
    """Meanwhile, every sync of these processes takes this much longer."""
    if not shutil.which("strace"):
        raise Failure("slow disks need strace: scripts/install-packages chaos")
    words = ["strace", "-fqq", "--detach-on=execve", "-o", "/dev/null", "-e", f"trace={SYNC_CALLS}", "-e",
             f"inject={SYNC_CALLS}:delay_exit={milliseconds * 1000}"]
    # A tracer for each, so that the processes do not wait for each other. After SIGTERM, strace can hang while it detaches.
    with contextlib.ExitStack() as tracers:
        for pid in pids:
            tracers.callback(stop, subprocess.Popen([*words, "-p", str(pid)]), signal.SIGKILL)
        until("strace is attached", lambda: all(map(is_traced, pids)))
        yield


@contextlib.contextmanager
def loop_disk(directory: Path) -> Iterator[None]:
    """Meanwhile, the directory is an empty ext4 that can hang or fail. Its image lies beneath the mount."""
    image = directory / "disk.img"
    hosts.run(["mkfs.ext4", "-q", str(image), "1G"])
    hosts.run(["mount", "-o", "loop", str(image), str(directory)])
    try:
        yield
    finally:
        hosts.run(["umount", "--lazy", str(directory)])


def require_loop_disk(directory: Path) -> None:
    """In any other directory, a fault would strike the machine's own disk."""
    if not directory.is_mount() or "/dev/loop" not in hosts.run(["findmnt", "-no", "SOURCE", str(directory)]):
        raise Failure(f"{directory} is not the mount point of a loop device")


@contextlib.contextmanager
def hung_disk(directory: Path) -> Iterator[None]:
    """Meanwhile, every write to this `loop_disk` blocks, and not even SIGKILL ends the writer."""
    require_loop_disk(directory)
    try:
        hosts.run(["fsfreeze", "--freeze", str(directory)])
        yield
    finally:
        hosts.run(["fsfreeze", "--unfreeze", str(directory)])


@contextlib.contextmanager
def failed_disk(directory: Path) -> Iterator[None]:
    """Every write to this `loop_disk` fails, also after the block."""
    require_loop_disk(directory)
    # The abort may fail the remount itself, so only a write tells whether it has happened.
    subprocess.run(["mount", "-o", "remount,abort", directory], capture_output=True, timeout=TIMEOUT, check=False)
    with contextlib.suppress(OSError):
        (directory / "probe").touch()
        raise Failure(f"{directory} still takes writes")
    yield


def set_clock(file: Path, seconds: int) -> None:
    """Within a second, processes with this `clock_environment` see a wall clock that is off by `seconds`."""
    new = file.with_suffix(".new")
    new.write_text(f"{seconds:+d}\n")
    new.replace(file)


def clock_environment(file: Path) -> dict[str, str]:
    """The variables of a dynamically linked program whose wall clock follows `set_clock`."""
    library = next(Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"), None)
    if not library:
        raise Failure("clock steps need libfaketime: scripts/install-packages chaos")
    set_clock(file, 0)
    return {"LD_PRELOAD": str(library), "FAKETIME_TIMESTAMP_FILE": str(file), "FAKETIME_CACHE_DURATION": "1",
            "FAKETIME_DONT_FAKE_MONOTONIC": "1", "NO_FAKE_STAT": "1"}
