"""The result of one shard."""

from __future__ import annotations

import io
import tarfile
from dataclasses import dataclass, field


@dataclass(frozen=True)
class ShardResult:
    shard: int
    ok: bool
    node: str
    exit_code: int | None
    #: Why the shard failed.
    error: str
    output: bytes = field(repr=False)
    stderr: str = field(repr=False)
    _archive: bytes = field(repr=False)
    #: Names the files that the command wrote outside of `$COTERIE_OUT`.
    discarded: str = ""

    @property
    def text(self) -> str:
        return self.output.decode("utf-8", "surrogateescape")

    @property
    def files(self) -> dict[str, bytes]:
        """The regular files that the command wrote into `$COTERIE_OUT`, by relative path."""
        return unpack(self._archive)


def unpack(data: bytes) -> dict[str, bytes]:
    if not data:
        return {}
    with tarfile.open(fileobj=io.BytesIO(data), mode="r:") as archive:
        return {entry.name: file.read() for entry in archive if entry.isfile() and (file := archive.extractfile(entry))}
