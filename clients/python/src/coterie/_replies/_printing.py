"""Shows what calls print and log: while they run, through their worker's standard error, and the rest with their reply."""

from __future__ import annotations

import codecs
import contextlib
import json
import os
import sys
import threading
import time
from collections.abc import Sequence

from .._protocol import PRINTED_BYTES, Reply
from . import _logs

#: The output of a quicker batch comes only with its reply.
RELAY_SECONDS = 0.5
#: How much of each stream is passed on at a time.
_RELAYED_BYTES = 32 << 10
_STDOUT, _STDERR, _RECORDS = range(3)
_PREFIX = "printed "
_REMEMBERED_BATCHES = 4096


class Relay:
    """Copies one batch's standard output, standard error and log records from three files to the worker's standard error.

    For a client, each piece is a line that says where it belongs. Without one, it is plain text for `coterie gather logs`.
    """

    def __init__(self, files: Sequence[int], batch: str | None) -> None:
        self._files, self._batch = files, batch
        self._offsets = [0, 0, 0]
        self._due = time.monotonic() + RELAY_SECONDS

    def poll(self) -> None:
        if time.monotonic() >= self._due:
            self.flush(_RELAYED_BYTES)
            self._due = time.monotonic() + RELAY_SECONDS

    def flush(self, limit: int) -> None:
        for stream, file in enumerate(self._files):
            size, start = os.fstat(file).st_size, self._offsets[stream]
            if stream == _RECORDS:
                data = os.pread(file, max(0, size - start), start)
                data = data[: data.find(b"\n", limit) + 1 or data.rfind(b"\n") + 1]
            else:
                start = max(start, size - PRINTED_BYTES)
                data = os.pread(file, limit, start)
            text, count = codecs.utf_8_decode(data, "surrogateescape", False)  # Keeps back the start of a character.
            if not count:
                continue
            if self._batch:
                piece = f"{_PREFIX}{json.dumps([self._batch, stream, start, text])}\n".encode()
            elif stream == _RECORDS:
                piece = _logs.as_text(data).encode(errors="replace")
            else:
                piece = _omitted(start - self._offsets[stream]) + data[:count]
            self._offsets[stream] = start + count
            with open(2, "wb", closefd=False) as stderr:
                stderr.write(piece)


def _omitted(count: int) -> bytes:
    return b"[%d bytes of output omitted]\n" % count if count > 0 else b""


def without_pieces(stderr: str) -> str:
    """A worker's standard error without the lines that a `Relay` has written."""
    return "".join(line for line in stderr.splitlines(keepends=True) if not line.startswith(f"{_PREFIX}["))


def _show(stream: int, data: bytes) -> None:
    if stream == _RECORDS:
        return _logs.replay(data)
    if data and (file := sys.stderr if stream == _STDERR else sys.stdout):
        # A closed pipe or a narrow encoding must not cost the results.
        with contextlib.suppress(OSError, ValueError):
            encoding = getattr(file, "encoding", None) or "utf-8"
            file.write(data.decode("utf-8", "replace").encode(encoding, "replace").decode(encoding))
            file.flush()


class Printer:
    """Shows each byte of output once in the client, whether a `Relay` or the reply brings it first. Safe across threads."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        #: How much of each stream has been shown, for the latest batches that have printed something.
        self._shown: dict[str, list[int]] = {}

    def show_piece(self, line: bytes) -> None:
        """Shows a line of a worker's standard error if a `Relay` has written it, and ignores others."""
        if not line.startswith(_PREFIX.encode()):
            return
        try:
            batch, stream, start, text = json.loads(line[len(_PREFIX) :])
        except ValueError:
            return  # A part of it was lost.
        data = text.encode("utf-8", "surrogateescape")
        with self._lock:
            self._show_new(batch, stream, data, start + len(data))

    def show_reply(self, reply: Reply) -> None:
        streams = reply.stdout, reply.stderr, reply.records
        if any(streams):
            with self._lock:
                for stream, (data, size) in enumerate(zip(streams, reply.printed, strict=True)):
                    self._show_new(reply.batch, stream, data, size)

    def _show_new(self, batch: str, stream: int, data: bytes, end: int) -> None:
        shown = self._shown[batch] = self._shown.pop(batch, [0, 0, 0])
        if len(self._shown) > _REMEMBERED_BATCHES:
            del self._shown[next(iter(self._shown))]
        if (count := end - shown[stream]) > 0:
            shown[stream] = end
            if gap := _omitted(count - len(data)):
                _show(min(stream, _STDERR), gap)
            _show(stream, data[-count:])
