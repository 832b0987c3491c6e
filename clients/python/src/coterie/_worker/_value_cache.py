"""A worker's large values: those among the job's files, those of the current batch, and shared ones of earlier batches."""

from __future__ import annotations

import contextlib
from pathlib import Path

from .._protocol import CACHE, VALUES, Batch, Received

_CACHE_BYTES = 1 << 30
#: A leaf does not report the files of a folder with this tag as discarded.
_TAG = "Signature: 8a477f597d28d172789f06886806bc55\n"


class ValueMissing(Exception):
    """The client has to send the call again, with its values."""


class ValueCache:
    def __init__(self) -> None:
        self._shipped, self._directory = Path(VALUES).absolute(), Path(CACHE).absolute()
        self._attached: dict[str, bytes] = {}
        #: The size of each cached value by its digest. The most recently used one is last.
        self._sizes = {path.name: path.stat().st_size for path in self._directory.glob("?" * 64)}

    def receive(self, batch: Batch) -> None:
        self._attached = batch.values
        with contextlib.suppress(OSError):  # The client sends again what could not be kept.
            for digest in batch.shared:
                if digest not in self._sizes:
                    self._keep(digest, batch.values[digest])
        size = sum(self._sizes.values()) if batch.shared else 0
        while size > _CACHE_BYTES:
            oldest = next(iter(self._sizes))
            size -= self._sizes.pop(oldest)
            (self._directory / oldest).unlink(missing_ok=True)

    def _keep(self, digest: str, data: bytes) -> None:
        if not self._sizes:
            self._directory.mkdir(exist_ok=True)
            (self._directory / "CACHEDIR.TAG").write_text(_TAG)
        (self._directory / "new").write_bytes(data)
        (self._directory / "new").replace(self._directory / digest)
        self._sizes[digest] = len(data)

    def join(self, *parts: Received) -> bytes:
        items = [item for part in parts for item in (part if isinstance(part, tuple) else [part])]
        return b"".join([item if isinstance(item, bytes) else self._read(item) for item in items])

    def _read(self, digest: str) -> bytes:
        if digest in self._attached:
            return self._attached[digest]
        if digest in self._sizes:
            self._sizes[digest] = self._sizes.pop(digest)
        try:
            return ((self._directory if digest in self._sizes else self._shipped) / digest).read_bytes()
        except FileNotFoundError:
            self._sizes.pop(digest, None)
            raise ValueMissing(digest) from None
