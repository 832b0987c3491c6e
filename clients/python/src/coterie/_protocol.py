"""The messages between an executor and its workers. A batch is one shard of a scatter job, and a reply is that shard's result.

Both sides run the same copy of this file, because the client ships it with each job.
"""

from __future__ import annotations

import enum
import pickle
import struct
from collections.abc import Iterator
from typing import NamedTuple

#: Where the client's own files are in a leaf's working directory.
DIRECTORY = ".coterie"
INITIALIZER = f"{DIRECTORY}/initializer"
SETTINGS = f"{DIRECTORY}/settings"

#: The most bytes of calls or outcomes in one shard of a stream leaf. Its limit of 64 MiB also has to hold printed text.
STREAM_BYTES = 56 << 20
#: How much of a batch's standard output, and of its standard error, is kept.
PRINTED_BYTES = 1 << 20

FRAME = struct.Struct(">I")
_OUTCOME = struct.Struct(">BdQ")


class PickledCall(NamedTuple):
    #: The globals and classes that the other two need and cannot import.
    definitions: bytes
    function: bytes
    #: `(args, kwargs)`, which may refer to objects in `function`.
    arguments: bytes


class Setting(NamedTuple):
    """An attribute of a module that a worker sets before its initializer runs."""

    module: str
    path: tuple[str, ...]
    value: bytes
    #: The worker fills its own container, to which other objects may refer.
    is_in_place: bool


class Batch(NamedTuple):
    #: Each is a `PickledCall`, as a plain tuple, which is faster to pickle.
    calls: list[tuple[bytes, bytes, bytes]]
    #: No call starts after this many seconds. The client sends the others again, so that idle workers get them.
    budget: float
    call_timeout: float | None
    #: The most bytes of outcomes that the reply can hold.
    room: int


class Kind(enum.IntEnum):
    """What the payload of an outcome is."""

    VALUE = 0  # the pickled result
    RAISED = 1  # a pickled `Raised`
    CRASHED = 2  # how the process ended, as text
    TIMED_OUT = 3  # nothing
    TOO_LARGE = 4  # nothing


class Outcome(NamedTuple):
    kind: int
    seconds: float
    payload: bytes

    def encode(self) -> bytes:
        return _OUTCOME.pack(self.kind, self.seconds, len(self.payload)) + self.payload


class Raised(NamedTuple):
    summary: str
    traceback: str
    #: None if the exception cannot be pickled.
    exception: bytes | None
    missing_module: str | None


class Reply(NamedTuple):
    #: The encoded outcomes of the first calls of the batch. The others have not started.
    outcomes: bytes
    stdout: bytes
    stderr: bytes
    #: The versions of the packages that the worker has imported since its last reply.
    versions: dict[str, str]
    #: Warnings for the client.
    notes: list[str]


def encode(message: Batch | PickledCall | Raised | Reply) -> bytes:
    return pickle.dumps(message, pickle.HIGHEST_PROTOCOL)


def decode_outcomes(data: bytes) -> Iterator[Outcome]:
    """Ignores an incomplete outcome at the end, which a killed process may leave."""
    start = 0
    while start + _OUTCOME.size <= len(data):
        kind, seconds, size = _OUTCOME.unpack_from(data, start)
        start += _OUTCOME.size + size
        if start <= len(data):
            yield Outcome(kind, seconds, data[start - size : start])
