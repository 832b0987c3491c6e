"""Gives a job a pack of values, and takes packs away."""

from __future__ import annotations

import bisect
import gzip
import itertools
from collections.abc import Iterator

from .._connection._http import is_compressible, is_remote
from .._jobs._feeding import FedJob
from ._delivery import Pack

#: An upload that has broken repeats one part. Between two parts, the link is idle until the nodes have synced the first.
_PART_BYTES = 32 << 20
_CHUNK_BYTES = 1 << 20
_NAMES_PER_REQUEST = 4096


class _Part:
    """A request's `Body`. It is read from the values' temporary files while it is sent."""

    def __init__(self, pack: Pack, start: int, may_compress: bool) -> None:
        self._pack, self._start, self.size = pack, start, min(_PART_BYTES, pack.size - start)
        self._compresses = may_compress and is_compressible(next(self._plain()))

    @property
    def headers(self) -> dict[str, str]:
        return {"Content-Encoding": "gzip"} if self._compresses else {"Content-Length": str(self.size)}

    def chunks(self) -> Iterator[bytes]:
        return (gzip.compress(chunk, 1, mtime=0) for chunk in self._plain()) if self._compresses else self._plain()

    def _plain(self) -> Iterator[bytes]:
        offsets, position, end = list(self._pack.offsets.values()), self._start, self._start + self.size
        for index in itertools.count(bisect.bisect(offsets, position) - 1):
            if position == end:
                return
            value, offset = self._pack.values[index], offsets[index]
            if (padding := min(offset, end) - position) > 0:
                position += padding
                yield bytes(padding)
            while (size := min(_CHUNK_BYTES, offset + value.size - position, end - position)) > 0:
                yield value.read(position - offset, size)
                position += size


def send(job: FedJob, pack: Pack) -> None:
    """Uploads the pack, or takes it over if an earlier job has it."""
    transport, path = job._transport, f"{job._path}/values/{pack.name}"
    if pack.receipts:
        transport.call("POST", path, {"size": pack.size, "parts": pack.receipts})
        return
    receipts = []
    for start in range(0, pack.size, _PART_BYTES):
        part = _Part(pack, start, is_remote(transport.url))
        receipts.append(transport.call("PUT", path, part, query={"size": pack.size, "offset": start})["part"])
    pack.receipts = receipts


def drop(job: FedJob, packs: list[Pack]) -> None:
    for start in range(0, len(packs), _NAMES_PER_REQUEST):
        job._transport.call("POST", f"{job._path}/drop-values", {"names": [pack.name for pack in packs[start:][:_NAMES_PER_REQUEST]]})
