"""Gives this process's jobs back before SIGTERM ends it. If the program handles the signal itself, only its loops over jobs end."""

from __future__ import annotations

import _thread
import contextlib
import multiprocessing
import os
import signal
import threading
import time
import weakref
from collections.abc import Callable, Iterator
from types import FrameType
from typing import NoReturn, Protocol

#: The process ends after this time, also if the cluster does not answer.
_LAST_SECONDS: float = 5.0
#: A request that waits for a job may already have got one, whose answer takes at most about this long.
_ANSWER_SECONDS: float = 0.25
#: A request that still waits would get a job that is given back, and lose it with the process. So the job outwaits it.
_OUTWAIT_SECONDS: float = 0.5
_POLL_SECONDS: float = 0.005


class Held(Protocol):
    def _give_back(self, delay: float = 0) -> None: ...


_held: weakref.WeakValueDictionary[int, Held] = weakref.WeakValueDictionary()
#: The requests under way that take or end jobs: their thread, and whether they wait for a job.
_requests: dict[object, tuple[int, bool]] = {}
_is_ending: bool = False
#: The threads that have blocked SIGTERM while they fork.
_forking: set[int] = set()


class Counted:
    """The program's own handler. It may only set a flag, which a loop that waits for a job would never test."""

    signals: int = 0

    def __init__(self, handler: Callable[[int, FrameType | None], object]) -> None:
        self._handler: Callable[[int, FrameType | None], object] = handler

    def __call__(self, number: int, frame: FrameType | None) -> None:
        Counted.signals += 1
        self._handler(number, frame)


def watch(is_temporary: bool = False) -> None:
    """Python lets only the main thread set a handler, which then covers the jobs of all threads.

    A daemon process keeps no handler. Python misses a signal that arrives just before a wait for a lock, which is when
    `multiprocessing.Pool` ends its workers, and the pool would wait for that worker forever.
    """
    handler = signal.getsignal(signal.SIGTERM)
    with contextlib.suppress(ValueError):
        if handler == signal.SIG_DFL and (is_temporary or not multiprocessing.current_process().daemon):
            signal.signal(signal.SIGTERM, _handle)
        elif callable(handler) and handler is not _handle and not is_counted():
            signal.signal(signal.SIGTERM, Counted(handler))


@contextlib.contextmanager
def loop() -> Iterator[None]:
    """Sets the SIGTERM handler for a loop over jobs. A daemon process loses it again afterwards: see `watch`."""
    is_temporary: bool = multiprocessing.current_process().daemon and signal.getsignal(signal.SIGTERM) == signal.SIG_DFL
    watch(is_temporary)
    try:
        yield
    finally:
        if is_temporary:
            with contextlib.suppress(ValueError):
                _unwatch()


def _unwatch() -> None:
    if signal.getsignal(signal.SIGTERM) is _handle:
        signal.signal(signal.SIGTERM, signal.SIG_DFL)


def is_counted() -> bool:
    return isinstance(signal.getsignal(signal.SIGTERM), Counted)


def hold(job: Held) -> None:
    _held[id(job)] = job


def forget(job: Held) -> None:
    _held.pop(id(job), None)


@contextlib.contextmanager
def request(waits: bool = False) -> Iterator[None]:
    """Lets a request finish before the jobs are given back, since its answer changes them. After SIGTERM, its thread goes no further."""
    key: object = object()
    _requests[key] = (threading.get_ident(), waits)
    try:
        if not _is_ending:
            yield
    finally:
        _requests.pop(key, None)
        if _is_ending:
            _await_end()


def _handle(number: int, frame: FrameType | None) -> None:
    global _is_ending
    if signal.getsignal(signal.SIGTERM) is not _handle:
        return  # The program's own handler has called its predecessor.
    signal.signal(signal.SIGTERM, signal.SIG_DFL)
    _is_ending = True
    if not _held and not _requests:
        _end()
    # Other threads do the work, without `threading`, because this one may have been interrupted while it held a lock.
    try:
        _thread.start_new_thread(_end, (_LAST_SECONDS,))
        _thread.start_new_thread(_give_back_all, ())
    except RuntimeError:  # No thread can start while the interpreter exits.
        _end()
    if all(thread != threading.get_ident() for thread, _ in list(_requests.values())):
        _await_end()


def _give_back_all() -> None:
    try:
        answered_at: float = time.monotonic() + _ANSWER_SECONDS
        while any(not waits or time.monotonic() < answered_at for _, waits in list(_requests.values())):
            time.sleep(_POLL_SECONDS)
        while _held:
            _held.popitem()[1]._give_back(_OUTWAIT_SECONDS if _requests else 0)
    finally:
        _end()


def _await_end() -> NoReturn:
    while True:
        time.sleep(_LAST_SECONDS)


def _end(after: float = 0) -> NoReturn:
    time.sleep(after)
    os.kill(os.getpid(), signal.SIGTERM)
    # The kernel discards that signal for the first process of a container.
    os._exit(128 + signal.SIGTERM)


def _block_for_fork() -> None:
    """Python drops a signal that reaches a new child's handler before `_leave_to_parent` has run."""
    if signal.getsignal(signal.SIGTERM) is _handle and signal.SIGTERM not in signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM]):
        _forking.add(threading.get_ident())


def _unblock_after_fork() -> None:
    if threading.get_ident() in _forking:
        _forking.remove(threading.get_ident())
        signal.pthread_sigmask(signal.SIG_UNBLOCK, [signal.SIGTERM])


def _leave_to_parent() -> None:
    global _is_ending
    _is_ending = False
    _held.clear()
    _requests.clear()
    _unwatch()
    _unblock_after_fork()
    _forking.clear()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_block_for_fork, after_in_parent=_unblock_after_fork, after_in_child=_leave_to_parent)
