"""Waits in short steps, so that a caller can give up at any time, and so that only silence counts as a timeout."""

from __future__ import annotations

import concurrent.futures
import contextlib
import math
import socket
import sys
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future
from dataclasses import dataclass, field
from typing import Any, TypeVar

from ._upload_window import UploadWindow

if sys.platform == "linux":
    import fcntl
    import termios

T = TypeVar("T")

#: The timeout of every socket.
STEP_SECONDS = 0.2
#: A request that has moved this much is a transfer, which can delay others. Heartbeats are smaller than a piece.
_TRANSFER_BYTES = 64 << 10
_PIECE_BYTES = 256
#: The longest that the transfers of others excuse a silence.
_CROWDED_SECONDS = 60.0
_DARWIN_SO_NWRITE = 0x1024


@dataclass
class Traffic:
    """What all connections to one node have seen, in monotonic time."""

    transferred_at: float = -math.inf
    has_answered: bool = False
    window: UploadWindow = field(default_factory=UploadWindow)


def _unsent(connection: socket.socket) -> int:
    """The bytes in the socket's buffer that the peer has not taken, or 0 if the system does not tell."""
    with contextlib.suppress(OSError):
        if sys.platform == "linux":
            return int.from_bytes(fcntl.ioctl(connection, termios.TIOCOUTQ, bytes(4)), sys.byteorder)
        if sys.platform == "darwin":
            return connection.getsockopt(socket.SOL_SOCKET, _DARWIN_SO_NWRITE)
    return 0


def in_background(function: Callable[[], T]) -> Future[T]:
    """Starts something that cannot be interrupted, for `Watch.result`."""

    def run() -> None:
        try:
            future.set_result(function())
        except Exception as error:
            future.set_exception(error)

    future: Future[T] = Future()
    try:
        threading.Thread(target=run, name="coterie-connect", daemon=True).start()
    except RuntimeError:  # No thread can start while the interpreter exits.
        run()
    return future


class Watch:
    """Does the waiting of one attempt of a request. `check` is called after each step, and raises to give up."""

    def __init__(self, check: Callable[[Watch], None] = lambda _: None) -> None:
        self._check, self._moved = check, 0
        self.traffic = Traffic()
        self.is_connected = False
        self.received_at = self.sent_at = -math.inf

    def check(self) -> None:
        self._check(self)

    def count(self, size: int) -> None:
        """Notes bytes that have left or arrived."""
        self._moved += size
        if self._moved >= _TRANSFER_BYTES and size >= _PIECE_BYTES:
            self.traffic.transferred_at = time.monotonic()

    def call(self, connection: socket.socket, silence: float, operation: Callable[..., T], *args: Any) -> T:
        """Repeats an operation of a socket until it succeeds, or nothing has moved for `silence` seconds."""
        moved_at, unsent = time.monotonic(), 0
        while True:
            try:
                return operation(*args)
            except TimeoutError as error:
                if error.errno:  # The system has given up the connection.
                    raise
            self.check()
            now, before, unsent = time.monotonic(), unsent, _unsent(connection)
            if before and unsent != before:
                moved_at = now
                self.count(abs(before - unsent))
            if now - max(moved_at, min(self.traffic.transferred_at, moved_at + _CROWDED_SECONDS)) >= silence:
                raise TimeoutError("timed out")

    def result(self, future: Future[T], seconds: float = math.inf) -> T:
        deadline = time.monotonic() + seconds
        while not concurrent.futures.wait([future], STEP_SECONDS).done:
            self.check()
            if time.monotonic() > deadline:
                raise TimeoutError("timed out")
        return future.result()
