"""Sends input and files without the pieces that the caller's jobs have stored before, and compressed if the node is remote.

The pieces are those that the nodes index: each MiB of an input, or of a file in an archive. So an upload that has broken
continues after the pieces that were stored.
"""

from __future__ import annotations

import contextlib
import gzip
import hashlib
import itertools
import struct
import tarfile
import tempfile
import zlib
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import IO, Any, NamedTuple, cast

from .._connection._http import is_compressible, is_remote
from .._connection._transport import Transport
from .._connection._upload import Body, Upload
from .._errors import CoterieError

_PIECE_BYTES = 1 << 20
_SMALLEST_PIECE_BYTES = 256
#: For a smaller upload, asking which pieces are known takes as long as sending them.
_OFFERED_BYTES = 32 << 10
#: A known piece may vanish with a deleted job before it is used. A second offer still saves the other pieces.
_OFFERS = 2
_DIGESTS_PER_REQUEST = 4096
#: Up to this size a body is made first, so that it has a length and a digest. A larger one is made while it is sent.
_PREPARED_BYTES = 32 << 20
_LEAST_SAVING = 0.125
_NAMED = 1 << 31
#: Nodes store 2 MiB at a time, so a shorter attempt has left nothing to continue from.
_RESUMED_BYTES = 3 << 20
#: After this many breaks in a row that left no new pieces, an upload is repeated like any request, within that one's time limit.
_FRUITLESS_BREAKS = 3


class _Stretch(NamedTuple):
    size: int
    sha256: bytes
    crc32: int
    #: Whether nodes index it: it is no header or padding of an archive, and not too small.
    is_piece: bool


def _layout(upload: Upload) -> Iterator[tuple[int, bool]]:
    """The size of each part of the upload, and whether it is the user's content."""
    if not upload.is_archive:
        yield upload.size, True
        return
    file = upload.rewound()
    position = start = file.tell()
    with tarfile.open(fileobj=file, mode="r:") as archive:
        members = [(member.offset_data, member.size) for member in archive if member.isfile()]
    for offset, size in members:
        yield offset - position, False
        yield size, True
        position = offset + size
    yield start + upload.size - position, False


def _stretches(upload: Upload) -> list[_Stretch]:
    layout, stretches, whole = list(_layout(upload)), [], 0
    file = upload.rewound()
    for size, is_content in layout:
        for offset in range(0, size, _PIECE_BYTES):
            data = file.read(min(_PIECE_BYTES, size - offset))
            whole = zlib.crc32(data, whole)
            stretches.append(_stretch(data, is_content))
    if whole != upload.crc32:
        raise upload.changed()
    return stretches


def _stretch(data: bytes, is_content: bool = True) -> _Stretch:
    return _Stretch(len(data), hashlib.sha256(data).digest(), zlib.crc32(data), is_content and len(data) >= _SMALLEST_PIECE_BYTES)


class _Broken(Exception):
    """An attempt has failed after nodes may have stored a part of it."""


class _Resumable:
    """A body that raises `_Broken` instead of beginning again after a long attempt."""

    def __init__(self, body: Body) -> None:
        self._body, self.size, self._taken = body, body.size, 0

    @property
    def headers(self) -> dict[str, str]:
        return self._body.headers

    def chunks(self) -> Iterator[bytes]:
        def counted() -> Iterator[bytes]:
            for chunk in self._body.chunks():
                self._taken += len(chunk)
                yield chunk

        if self._taken >= _RESUMED_BYTES:
            raise _Broken
        self._taken = 0
        return counted()


@dataclass
class _Progress:
    """What the attempts of one upload have achieved."""

    has_broken: bool = False
    most_known: int = 0
    fruitless_breaks: int = 0

    def note_known(self, count: int) -> None:
        if count > self.most_known:
            self.most_known, self.fruitless_breaks = count, 0

    def watching(self, body: Body) -> Body:
        return _Resumable(body) if self.fruitless_breaks < _FRUITLESS_BREAKS else body


def _known(transport: Transport, job: str, stretches: Iterable[_Stretch], waits: bool = False) -> set[bytes]:
    digests = list(dict.fromkeys(stretch.sha256 for stretch in stretches if stretch.is_piece))
    known: set[bytes] = set()
    for start in range(0, len(digests), _DIGESTS_PER_REQUEST):
        asked = digests[start : start + _DIGESTS_PER_REQUEST]
        answer = transport.call("POST", f"{job}/known", {"sha256": [digest.hex() for digest in asked]}, timeout=None if waits else 0)
        known.update(itertools.compress(asked, answer["known"]))
    return known


class _PieceBody:
    """The body of a request with `?pieces=`, in gzip. Each record has bytes of the upload, or the digest of a known piece."""

    def __init__(self, upload: Upload, opened: Callable[[], IO[bytes]], stretches: list[_Stretch], known: set[bytes]) -> None:
        self._upload, self._opened, self._stretches, self._known = upload, opened, stretches, known
        self._prepared: Upload | None = None
        self.size = sum(stretch.size for stretch in stretches)

    @contextlib.contextmanager
    def prepared(self) -> Iterator[Body]:
        with tempfile.TemporaryFile() as file:
            if sum(stretch.size for stretch in self._stretches if stretch.sha256 not in self._known) <= _PREPARED_BYTES:
                file.writelines(self._members())
                file.seek(0)
                self._prepared = Upload(file)
            yield self

    @property
    def headers(self) -> dict[str, str]:
        return {"Content-Encoding": "gzip"} | (self._prepared.headers if self._prepared else {})

    def chunks(self) -> Iterator[bytes]:
        return self._prepared.chunks() if self._prepared else self._members()

    def _members(self) -> Iterator[bytes]:
        def member() -> bytes:
            # Level 0 only frames the bytes. The headers between small files are always worth compressing.
            return gzip.compress(records, 1 if count > 2 or is_compressible(bytes(records)) else 0, mtime=0)

        file, records, count, skipped = self._opened(), bytearray(), 0, 0
        for stretch in self._stretches:
            if stretch.is_piece and stretch.sha256 in self._known:
                records += struct.pack(">I", _NAMED | stretch.size) + stretch.sha256
                skipped += stretch.size
            else:
                file.seek(skipped, 1)
                data, skipped = file.read(stretch.size), 0
                if len(data) != stretch.size or zlib.crc32(data) != stretch.crc32:
                    raise self._upload.changed()
                records += struct.pack(">I", stretch.size) + data
            count += 1
            if len(records) >= _PIECE_BYTES:
                yield member()
                records, count = bytearray(), 0
        yield member()


def _decompressed_body(transport: Transport, job: str, upload: Upload) -> _PieceBody | None:
    """A body of a gzip input's decompressed pieces, which is how nodes store it. None unless they have at least half of those."""

    def opened() -> IO[bytes]:
        return cast("IO[bytes]", gzip.GzipFile(fileobj=upload.rewound(), mode="rb"))

    if upload.is_archive or upload.rewound().read(2) != b"\x1f\x8b":
        return None
    try:
        file = opened()
        stretches = [_stretch(file.read(_PIECE_BYTES))]
        if not _known(transport, job, stretches):
            return None
        stretches += map(_stretch, iter(lambda: file.read(_PIECE_BYTES), b""))
    except (OSError, EOFError, zlib.error):  # The node says what is wrong with it.
        return None
    known = _known(transport, job, stretches)
    # GzipFile seeks from the beginning of the file, which need not be that of the upload.
    is_enough = upload.rewound().tell() == 0 and 2 * sum(stretch.sha256 in known for stretch in stretches) >= len(stretches)
    return _PieceBody(upload, opened, stretches, known) if is_enough else None


def _shorter_bodies(transport: Transport, job: str, upload: Upload, progress: _Progress) -> Iterator[tuple[str, _PieceBody]]:
    stretches = _stretches(upload)
    try:
        known = _known(transport, job, stretches, waits=progress.has_broken)
        decompressed = _decompressed_body(transport, job, upload)
    except CoterieError as error:
        if progress.has_broken and error.code == "noCluster":
            raise
        return  # An outage, which the upload itself waits for.
    progress.note_known(len(known))
    # A known piece may belong to a job that is being deleted, and then the upload starts again. A small saving is not worth that.
    if not progress.has_broken and sum(stretch.size for stretch in stretches if stretch.sha256 in known) < upload.size * _LEAST_SAVING:
        known = set()
    if decompressed:
        yield "decompressed", decompressed
    if known or is_remote(transport.url) and is_compressible(upload.rewound().read(_PIECE_BYTES)):
        yield "1", _PieceBody(upload, upload.rewound, stretches, known)


def send(transport: Transport, job: str, part: str, upload: Upload, query: Mapping[str, str | int]) -> Any:
    """Puts the `input` or the `files` of the job with this path, and returns the answer."""
    progress = _Progress()
    while True:
        try:
            return _send_missing(transport, job, part, upload, query, progress)
        except _Broken:
            progress.has_broken = True
            progress.fruitless_breaks += 1


def _send_missing(transport: Transport, job: str, part: str, upload: Upload, query: Mapping[str, str | int], progress: _Progress) -> Any:
    for _ in range(_OFFERS if upload.size >= _OFFERED_BYTES else 0):
        is_piece_gone = False
        for form, body in _shorter_bodies(transport, job, upload, progress):
            try:
                with body.prepared() as prepared:
                    return transport.call("PUT", f"{job}/{part}", progress.watching(prepared), query={**query, "pieces": form})
            except CoterieError as error:
                # A piece has been removed meanwhile, or the node does not take this form. Only the message tells that from bad data.
                is_piece_gone = error.code == "notFound"
                if not is_piece_gone and not (error.code == "badInput" and "pieces" in error.message):
                    raise
        if not is_piece_gone:
            break
    return transport.call("PUT", f"{job}/{part}", progress.watching(upload), query=query)
