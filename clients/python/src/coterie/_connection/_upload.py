"""A request body that can be sent again, and is then exactly the same."""

from __future__ import annotations

import base64
import contextlib
import functools
import hashlib
import io
import os
import stat
import tempfile
import zlib
from collections.abc import Iterable, Iterator
from typing import IO, Any, Protocol

from .._errors import CoterieError

Input = str | bytes | os.PathLike[str] | IO[bytes] | IO[str] | Iterable[bytes] | Iterable[str]

_CHUNK_BYTES = 1 << 20


class Body(Protocol):
    #: The bytes that the node has to store.
    size: int

    @property
    def headers(self) -> dict[str, str]: ...

    def chunks(self) -> Iterator[bytes]: ...


class Upload:
    """The bytes of a seekable file, from its current position to its current end. `is_archive` says that they are a tar archive."""

    def __init__(self, file: IO[bytes], is_archive: bool = False) -> None:
        self._file, self._start, self.is_archive = file, file.tell(), is_archive
        # The checksum notices a file that changes between two readings, more cheaply than a hash.
        self.size = self.crc32 = 0
        while chunk := file.read(_CHUNK_BYTES):
            self.size += len(chunk)
            self.crc32 = zlib.crc32(chunk, self.crc32)

    @functools.cached_property
    def sha256(self) -> bytes:
        digest = hashlib.sha256()
        for chunk in self.chunks():
            digest.update(chunk)
        return digest.digest()

    @property
    def headers(self) -> dict[str, str]:
        return {"Content-Length": str(self.size), "Content-Digest": f"sha-256=:{base64.b64encode(self.sha256).decode()}:"}

    def rewound(self) -> IO[bytes]:
        self._file.seek(self._start)
        return self._file

    def changed(self) -> CoterieError:
        name = getattr(self._file, "name", "the input")
        return CoterieError("conflict", f"{name} changed while it was sent", "submit it once it is complete, or submit a copy")

    def chunks(self) -> Iterator[bytes]:
        """Withholds the last chunk if the file has changed, so that the request cannot succeed."""
        self._file.seek(self._start)
        left, crc32 = self.size, 0
        while left:
            chunk = self._file.read(min(left, _CHUNK_BYTES))
            left -= len(chunk)
            crc32 = zlib.crc32(chunk, crc32)
            if not chunk or not left and crc32 != self.crc32:
                raise self.changed()
            yield chunk


def _encoded(piece: str | bytes | memoryview) -> bytes | memoryview:
    return piece.encode("utf-8", "surrogateescape") if isinstance(piece, str) else piece


def _can_be_read_twice(source: object) -> bool:
    if not isinstance(source, io.BufferedReader | io.BufferedRandom | io.FileIO):
        return isinstance(source, io.BytesIO)
    try:
        status = os.fstat(source.fileno())
    except (OSError, AttributeError):  # A member of an archive, for example.
        return False
    # A file in /proc has no size, and differs each time.
    return stat.S_ISREG(status.st_mode) and status.st_size > 0


@contextlib.contextmanager
def upload_of(input: Input) -> Iterator[Upload]:
    """Copies what can be read only once, such as a pipe or an iterator, into a temporary file."""
    with contextlib.ExitStack() as stack:
        source: Any = input
        if isinstance(input, os.PathLike):
            source = stack.enter_context(open(input, "rb"))
        elif isinstance(input, str | bytes | bytearray | memoryview):
            source = io.BytesIO(_encoded(input))
        if not _can_be_read_twice(source):
            copy = stack.enter_context(tempfile.TemporaryFile())
            if hasattr(source, "read"):
                while piece := source.read(_CHUNK_BYTES):
                    copy.write(_encoded(piece))
            else:
                copy.writelines(map(_encoded, source))
            copy.seek(0)
            source = copy
        upload = Upload(source)
        if not upload.size and hasattr(input, "seekable") and hasattr(input, "tell") and input.seekable() and input.tell():
            raise ValueError("the input file is positioned at its end: call seek(0) first")
        yield upload
