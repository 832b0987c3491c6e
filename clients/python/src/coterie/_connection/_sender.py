"""Sends one request, and measures its progress by what the node confirms. `BodyConfirmations` in the console has the format."""

from __future__ import annotations

import re
import socket
import ssl
import time
from collections.abc import Iterable, Iterator

from ._upload_window import LEAST_BYTES
from ._watch import STEP_SECONDS, Watch

#: A request names this in `Connection` to get confirmations. A node that sends them has it in its answers.
RECEIVED = "Coterie-Received"
_INTERIM_START = b"HTTP/1.1 100 Continue\r\nCoterie-Received: "
_INTERIM = re.compile(re.escape(_INTERIM_START) + rb"(\d{1,19})\r\n\r\n")
_INTERIM_BYTES = len(_INTERIM_START) + 23
_LEAST_BLOCK_BYTES, _BLOCK_BYTES = 16 << 10, 256 << 10
_READ_BYTES = 64 << 10


class Sender:
    """Its methods raise `TimeoutError` once nothing has moved for `timeout` seconds."""

    def __init__(self, connection: socket.socket, timeout: float, watch: Watch) -> None:
        self._connection, self._timeout, self._watch, self._window = connection, timeout, watch, watch.traffic.window
        #: The bytes of the body that have been taken for sending, and those that the node has.
        self._taken = self._confirmed = 0
        self._unread = b""
        self._has_answer = False

    def counting(self, body: bytes | Iterable[bytes]) -> bytes | Iterator[bytes]:
        """The body, from which the data for `send` must be made."""

        def chunks(source: Iterable[bytes]) -> Iterator[bytes]:
            for chunk in source:
                self._taken += len(chunk)
                yield chunk

        if not isinstance(body, bytes):
            return chunks(body)
        self._taken = len(body)
        return body

    def send(self, data: bytes) -> bool:
        """Returns False if the node has stopped reading. Its answer may then say why."""
        rest = memoryview(data)
        try:
            while rest and not self._has_answer:
                self._watch.check()
                if (room := self._room(self._taken - len(rest) - self._confirmed)) > 0:
                    rest = rest[self._send_block(rest[: min(max(room, _LEAST_BLOCK_BYTES), _BLOCK_BYTES)]) :]
                else:
                    # The address may lead to an older node by now. If no confirmation comes, the next attempt needs none.
                    try:
                        self._receive()
                    except TimeoutError:
                        self._window.applies = self._confirmed > 0
                        raise
        except (ConnectionError, ssl.SSLError):
            return False
        return not rest

    def await_answer(self) -> bytes:
        """Returns the first bytes of the answer; none if the connection has ended."""
        while not self._has_answer:
            self._receive()
        return self._unread

    def close(self) -> None:
        self._window.users.discard(self)

    def _room(self, unconfirmed: int) -> int:
        if not self._window.applies:
            return _BLOCK_BYTES
        if self._taken <= LEAST_BYTES:
            return LEAST_BYTES
        self._window.users.add(self)
        return self._window.share(time.monotonic()) - unconfirmed

    def _send_block(self, block: memoryview) -> int:
        # TLS must be given the same block again after a timeout.
        while not (size := self._watch.call(self._connection, self._timeout, self._send_or_listen, block)):
            if self._has_answer:
                return 0
        self._watch.count(size)
        self._watch.sent_at = time.monotonic()
        return size

    def _send_or_listen(self, block: memoryview) -> int:
        """Returns 0 if the socket is full, but the node has spoken meanwhile."""
        try:
            return self._connection.send(block)
        except TimeoutError as error:
            if error.errno:
                raise
            self._connection.setblocking(False)
            try:
                self._take(self._connection.recv(_READ_BYTES))
            except (BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError):
                raise error from None
            finally:
                self._connection.settimeout(STEP_SECONDS)
            self._watch.check()
            return 0

    def _receive(self) -> None:
        self._take(self._watch.call(self._connection, self._timeout, self._connection.recv, _READ_BYTES))
        if not self._has_answer:
            self._watch.check()

    def _take(self, data: bytes) -> None:
        unread, position, confirmed, now = self._unread + data, 0, self._confirmed, time.monotonic()
        while interim := _INTERIM.match(unread, position):
            position, confirmed = interim.end(), int(interim[1])
        if confirmed > self._confirmed:
            self._window.confirmed(confirmed - self._confirmed, now)
            self._watch.count(confirmed - self._confirmed)
            self._confirmed, self._watch.sent_at = confirmed, now
        self._unread = rest = unread[position:]
        may_be_interim = len(rest) < _INTERIM_BYTES and _INTERIM_START.startswith(rest[: len(_INTERIM_START)])
        self._has_answer = not data or not may_be_interim
