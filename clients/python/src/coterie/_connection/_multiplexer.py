"""Carries many streams over one ssh session. The other end is `StreamMultiplexer` in Sources/Programs/SSHHosts, which has the format."""

from __future__ import annotations

import contextlib
import enum
import itertools
import selectors
import socket
import struct
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future
from dataclasses import dataclass, field

from .._errors import log
from . import _sockets
from ._link_window import LinkWindow

#: The length of what follows it, the kind and the channel.
_HEADER = struct.Struct("<IBI")
_CREDIT = struct.Struct("<I")
_CONFIRMATION = struct.Struct("<Iq")
_FRAME_BYTES = 16 << 20
_WINDOW_BYTES = 1 << 20
_BLOCK_BYTES = 256 << 10
#: In heartbeats, of which there is one a second. Counting them does not blame the host for a pause of this process.
_SILENCE_LIMIT = 8
_IDLE_LIMIT = 600
_LINGER_LIMIT = 5
#: The `errno` values of the host, which may not be those of this system.
FOREIGN_PORT, BROKEN_LINK = 13, 104


class _Kind(enum.IntEnum):
    OPEN, OPENED, DATA, CREDIT, END, RESET, HEARTBEAT, CONFIRMED, PACED = range(1, 10)


@dataclass
class _Channel:
    connection: socket.socket
    #: Receives 0, or the host's `errno`.
    opened: Future[int]
    #: How many more bytes the host accepts, and how many have been delivered here without returning them to its window.
    window: int = _WINDOW_BYTES
    owed: int = 0
    undelivered: bytearray = field(default_factory=bytearray)
    has_ended: bool = False
    #: The heartbeats since the host's end has failed. The caller may still read its last answer.
    ticks_since_reset: int | None = None
    events: int = 0


class Multiplexer:
    """Has a thread of its own, which calls `on_end` once the link is lost or has been idle. `open` is safe across threads."""

    def __init__(self, link: socket.socket, unread: bytearray, on_end: Callable[[], None]) -> None:
        self._link, self._input, self._output, self._on_end = link, unread, bytearray(), on_end
        self._channels: dict[int, _Channel] = {}
        self._numbers = itertools.count(1)
        self._window: LinkWindow | None = None
        #: The number of data frames to confirm. None unless the host wants that.
        self._arrived: int | None = None
        self._silent_ticks = self._idle_ticks = 0
        self._lock = threading.Lock()
        self._requests: list[tuple[str, _Channel]] = []
        self.has_ended = False
        self._bell, self._ear = _sockets.pair()
        self._selector = selectors.DefaultSelector()
        for each in (link, self._bell, self._ear):
            each.setblocking(False)
        threading.Thread(target=self._run, name="coterie-tunnel", daemon=True).start()

    def open(self, address: str) -> tuple[socket.socket, Future[int]]:
        """A socket that leads to `HOST:PORT`, if the future's result is 0. The caller closes it."""
        theirs, ours = _sockets.pair()
        ours.setblocking(False)
        channel = _Channel(ours, Future())
        with self._lock:
            if self.has_ended:
                _drop(channel)
            else:
                self._requests.append((address, channel))
                with contextlib.suppress(BlockingIOError):
                    self._bell.send(b"!")
        return theirs, channel.opened

    def _run(self) -> None:
        try:
            self._serve()
        except (OSError, ValueError, struct.error) as error:
            log.info("coterie: the ssh tunnel has ended: %s", error)
        finally:
            with self._lock:
                self.has_ended = True
            for channel in [*self._channels.values(), *(channel for _, channel in self._requests)]:
                _drop(channel)
            for each in (self._selector, self._bell, self._ear):
                each.close()
            self._on_end()

    def _serve(self) -> None:
        self._selector.register(self._ear, selectors.EVENT_READ)
        self._selector.register(self._link, selectors.EVENT_READ)
        self._confirm(0)
        self._handle_frames()
        tick_at = time.monotonic() + 1
        while self._idle_ticks < _IDLE_LIMIT:
            with contextlib.suppress(BlockingIOError):
                if self._output:
                    del self._output[: self._link.send(self._output[:_BLOCK_BYTES])]
            self._selector.modify(self._link, selectors.EVENT_READ | selectors.EVENT_WRITE * bool(self._output))
            for number, channel in self._channels.items():
                self._select(number, channel)
            ready = {key.data or key.fileobj: events for key, events in self._selector.select(max(0, tick_at - time.monotonic()))}
            if self._ear in ready:
                self._take_requests()
            if ready.get(self._link, 0) & selectors.EVENT_READ:
                self._receive()
            for number in [number for number, channel in self._channels.items() if number in ready or channel.undelivered]:
                self._take_turn(number, bool(ready.get(number, 0) & selectors.EVENT_READ))
            if time.monotonic() >= tick_at:
                tick_at = time.monotonic() + 1
                self._tick()

    def _may_send(self, channel: _Channel) -> bool:
        return channel.opened.done() and channel.window > 0 and (self._window is None or self._window.has_room)

    def _select(self, number: int, channel: _Channel) -> None:
        events = selectors.EVENT_READ * self._may_send(channel) | selectors.EVENT_WRITE * bool(channel.undelivered)
        if events != channel.events:
            if channel.events:
                self._selector.unregister(channel.connection)
            if events:
                self._selector.register(channel.connection, events, number)
            channel.events = events

    def _tick(self) -> None:
        self._silent_ticks += 1
        self._idle_ticks = 0 if self._channels else self._idle_ticks + 1
        if self._silent_ticks > _SILENCE_LIMIT:
            raise TimeoutError("the host is silent")
        self._send(_Kind.HEARTBEAT, 0)
        for number, channel in list(self._channels.items()):
            if channel.ticks_since_reset is not None and not channel.undelivered:
                channel.ticks_since_reset += 1
                if channel.ticks_since_reset > _LINGER_LIMIT:
                    self._remove(number)

    def _take_requests(self) -> None:
        with self._lock, contextlib.suppress(BlockingIOError):
            requests, self._requests = self._requests, []
            self._ear.recv(_BLOCK_BYTES)
        for address, channel in requests:
            self._channels[number := next(self._numbers)] = channel
            self._send(_Kind.OPEN, number, address.encode())

    def _take_turn(self, number: int, is_readable: bool) -> None:
        channel = self._channels[number]
        try:
            self._deliver(number, channel)
            if is_readable and self._may_send(channel):
                with contextlib.suppress(BlockingIOError):
                    self._forward(number, channel)
        except (OSError, EOFError):  # No caller closes only one direction.
            self._send(_Kind.RESET, number)
            self._remove(number)

    def _deliver(self, number: int, channel: _Channel) -> None:
        with contextlib.suppress(BlockingIOError):
            while channel.undelivered:
                size = channel.connection.send(channel.undelivered[:_BLOCK_BYTES])
                del channel.undelivered[:size]
                channel.owed += size
            if channel.has_ended:
                channel.connection.shutdown(socket.SHUT_WR)
                channel.has_ended = False
        if channel.owed >= _WINDOW_BYTES // 4:
            self._send(_Kind.CREDIT, number, _CREDIT.pack(channel.owed))
            channel.owed = 0

    def _forward(self, number: int, channel: _Channel) -> None:
        if not (data := channel.connection.recv(self._window.frame_bytes if self._window else _BLOCK_BYTES)):
            raise EOFError
        self._channels[number] = self._channels.pop(number)  # The other streams go first next time.
        channel.window -= len(data)
        if channel.ticks_since_reset is None:
            self._send(_Kind.DATA, number, data)
            if self._window:
                self._window.sent(len(data), time.perf_counter())

    def _remove(self, number: int) -> None:
        if (channel := self._channels.pop(number)).events:
            self._selector.unregister(channel.connection)
        _drop(channel)

    def _send(self, kind: _Kind, number: int, payload: bytes = b"") -> None:
        self._output += _HEADER.pack(len(payload) + 5, kind, number)
        self._output += payload

    def _confirm(self, count: int) -> None:
        self._send(_Kind.CONFIRMED, 0, _CONFIRMATION.pack(count, time.perf_counter_ns()))

    def _receive(self) -> None:
        with contextlib.suppress(BlockingIOError):
            if not (data := self._link.recv(_BLOCK_BYTES)):
                raise ConnectionError("ssh has ended")
            self._silent_ticks = 0
            self._input += data
            self._handle_frames()

    def _handle_frames(self) -> None:
        while len(self._input) >= _HEADER.size:
            length, kind, number = _HEADER.unpack_from(self._input)
            if not 5 <= length <= _FRAME_BYTES:
                raise ValueError(f"the host has sent a frame of {length} bytes")
            if len(self._input) < 4 + length:
                break
            self._handle(kind, number, self._input[_HEADER.size : 4 + length])
            del self._input[: 4 + length]
        if self._arrived:
            self._confirm(self._arrived)
            self._arrived = 0

    def _handle(self, kind: int, number: int, payload: bytearray) -> None:
        """The host may be of a later release, so unknown kinds are ignored."""
        if kind == _Kind.CONFIRMED:
            if self._window is None:
                self._window = LinkWindow()
                self._send(_Kind.PACED, 0)
            count, nanoseconds = _CONFIRMATION.unpack_from(payload)
            self._window.confirmed(count, nanoseconds / 1e9)
        elif kind == _Kind.PACED:
            self._arrived = 0
        elif kind == _Kind.DATA and self._arrived is not None:
            self._arrived += 1
        if not (channel := self._channels.get(number)):
            return
        if kind == _Kind.OPENED and not channel.opened.done():
            channel.opened.set_result(code := struct.unpack_from("B", payload)[0])
            if code:
                self._remove(number)
        elif kind == _Kind.DATA:
            if len(channel.undelivered) > _WINDOW_BYTES + _FRAME_BYTES:
                raise ValueError("the host has sent more than its window")
            channel.undelivered += payload
        elif kind == _Kind.CREDIT:
            channel.window += _CREDIT.unpack_from(payload)[0]
        elif kind in (_Kind.END, _Kind.RESET):
            channel.has_ended = True
            channel.ticks_since_reset = 0 if kind == _Kind.RESET else channel.ticks_since_reset
            self._take_turn(number, is_readable=False)


def _drop(channel: _Channel) -> None:
    _sockets.end(channel.connection)
    if not channel.opened.done():
        channel.opened.set_result(BROKEN_LINK)
