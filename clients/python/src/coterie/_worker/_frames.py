"""Reads and writes the frames between a leaf, a worker and its child: a 4-byte length, and that many bytes."""

from __future__ import annotations

import os
from collections.abc import Iterable, Iterator, Sequence
from typing import BinaryIO

from .._protocol import FRAME, Bytes

#: A leaf takes a frame with this bit in its length as a piece of the answer, and keeps it on disk.
_PIECE = 1 << 31
_PIECE_BYTES = 1 << 20


def read(stream: BinaryIO) -> bytes | None:
    header = stream.read(FRAME.size)
    return stream.read(FRAME.unpack(header)[0]) if len(header) == FRAME.size else None


def write(stream: BinaryIO, data: bytes) -> None:
    stream.write(FRAME.pack(len(data)))
    stream.write(data)
    stream.flush()


def write_answer(stream: BinaryIO, parts: Sequence[Bytes], in_pieces: bool) -> None:
    """Writes the parts as one answer to the leaf, without flushing."""
    size = sum(map(len, parts))
    if in_pieces and size > _PIECE_BYTES:
        for part in parts:
            for start in range(0, len(part), _PIECE_BYTES):
                stream.write(FRAME.pack(_PIECE | len(piece := memoryview(part)[start : start + _PIECE_BYTES])))
                stream.write(piece)
        parts, size = [], 0
    stream.writelines([FRAME.pack(size), *parts])


def append(descriptor: int, parts: Iterable[Bytes]) -> None:
    for part in parts:
        while part:
            part = memoryview(part)[os.write(descriptor, part) :]


def arrivals(descriptor: int) -> Iterator[list[bytes]]:
    """Waits for a frame, and yields it together with all that have arrived by then."""
    unread = bytearray()
    while data := os.read(descriptor, _PIECE_BYTES):
        unread += data
        frames, start = [], 0
        while len(unread) >= start + FRAME.size and len(unread) >= (end := start + FRAME.size + FRAME.unpack_from(unread, start)[0]):
            frames.append(bytes(unread[start + FRAME.size : end]))
            start = end
        del unread[:start]
        if frames:
            yield frames
