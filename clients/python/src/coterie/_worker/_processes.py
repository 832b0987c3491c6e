"""Ends the processes that calls have started."""

from __future__ import annotations

import contextlib
import os
import signal
import time

#: Whether the worker is a plain process of `up --like-ssh`.
IS_ON_HOST = "COTERIE_LIKE_SSH" in os.environ
#: The resource trackers of multiprocessing and joblib ignore SIGTERM, and clean the host's `/dev/shm` when the others have ended.
_FIRST_SIGNAL = signal.SIGTERM if IS_ON_HOST else signal.SIGKILL
_CLEANING_SECONDS = 2 if IS_ON_HOST else 0
_POLL_SECONDS = 0.02


def _send(target: int, number: int) -> bool:
    with contextlib.suppress(ProcessLookupError, PermissionError):
        os.kill(target, number)
        return True
    return False


def _end(targets: list[int]) -> None:
    """Ends processes, and groups by their negated ids."""
    deadline = time.monotonic() + _CLEANING_SECONDS
    targets = [target for target in targets if _send(target, _FIRST_SIGNAL)]
    while targets and time.monotonic() < deadline:
        time.sleep(_POLL_SECONDS)
        targets = [target for target in targets if _send(target, 0)]
    for target in targets:
        _send(target, signal.SIGKILL)


def _end_own_group() -> None:
    """A new process does it from another group, where it can tell when this one is empty."""
    group = os.getpgrp()
    if not IS_ON_HOST:
        os.killpg(group, signal.SIGKILL)
    elif os.fork() == 0:
        os.setpgid(0, 0)
        _end([-group])


class Group:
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
                _end_own_group()
            finally:
                os._exit(1)
        os.close(watched)
        os.setpgid(self.id, self.id)

    def kill(self) -> None:
        os.kill(self.id, signal.SIGKILL)
        os.close(self.lifeline)
        os.waitpid(self.id, 0)
        _end([-self.id])


def kill_tree(root: int) -> None:
    """Kills a process and its descendants, including those that have left the process group."""
    children: dict[int, list[int]] = {}
    for name in filter(str.isdigit, os.listdir("/proc") if os.path.isdir("/proc") else ()):
        with contextlib.suppress(OSError, IndexError), open(f"/proc/{name}/stat", "rb") as file:
            children.setdefault(int(file.read().rpartition(b")")[2].split()[1]), []).append(int(name))
    found = [root]
    # A /proc of another namespace has other numbers.
    for pid in found if root in children.get(os.getpid(), ()) else ():
        found += children.pop(pid, [])
    _send(root, signal.SIGKILL)
    _end(found[1:])
