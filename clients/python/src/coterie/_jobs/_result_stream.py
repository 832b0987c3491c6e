"""Reads the records of a job's result stream."""

from __future__ import annotations

import io
import json
from collections.abc import Iterator
from typing import Any

from .._connection._transport import Transport, error_from
from .._errors import CoterieError
from .._protocol import FRAME
from .._results import ShardResult


class RecordReader:
    def __init__(self, chunks: Iterator[bytes]) -> None:
        self._chunks, self._rest = chunks, memoryview(b"")

    def read(self, size: int) -> bytes:
        if size <= len(self._rest):
            data, self._rest = bytes(self._rest[:size]), self._rest[size:]
            return data
        # The chunks of a large result are freed as they are copied, and their memory is used again.
        whole = io.BytesIO(bytes(size))
        while (missing := size - whole.tell()) > 0:
            if self.is_at_end():
                raise CoterieError("unavailable", "the result stream ended early")
            self._rest = self._rest[whole.write(self._rest[:missing]) :]
        return whole.getvalue()

    def is_at_end(self) -> bool:
        self._rest = self._rest or memoryview(next(self._chunks, b""))
        return not self._rest

    def head(self) -> dict[str, Any] | None:
        """Reads the JSON head of the next record. Returns None for a heartbeat."""
        (size,) = FRAME.unpack(self.read(FRAME.size))
        return json.loads(self.read(size)) if size else None

    def result(self, head: dict[str, Any]) -> ShardResult:
        stderr, output, files = (self.read(head[key]) for key in ("stderrBytes", "outputBytes", "filesBytes"))
        is_done, text, discarded = head["state"] == "done", stderr.decode("utf-8", "replace"), head.get("discarded") or ""
        return ShardResult(head["shard"], is_done, head["node"], head["exitCode"], head["error"] or "", output, text, files, discarded)


class ResultStream:
    """Yields results, and None for each heartbeat. It resumes at another node after a failure, and may then repeat results."""

    def __init__(self, transport: Transport, path: str, only_mine: bool) -> None:
        self._transport, self._path = transport, path
        self._query: dict[str, str | int] = {"mine": 1} if only_mine else {}
        self.position = 0
        self.run: int | None = None
        #: The job's document once it has ended, and how many of its results had been removed.
        self.end: dict[str, Any] = {}
        self.removed = 0

    def __iter__(self) -> Iterator[ShardResult | None]:
        return self._transport.stream(f"{self._path}/results", lambda: self._query | {"from": self.position}, self._parse)

    def _parse(self, chunks: Iterator[bytes]) -> Iterator[ShardResult | None]:
        reader = RecordReader(chunks)
        while True:
            if (head := reader.head()) is None:
                yield None
                continue
            if "end" not in head and "shard" not in head:
                raise error_from(head)
            if self.run not in (None, head.get("end", head)["run"]):
                raise CoterieError("conflict", "the job was retried while its results were read", "read them again")
            if "end" in head:
                self.end, self.removed = head["end"], head["removed"]
                return
            result = reader.result(head)
            self.position, self.run = head["position"], head["run"]
            yield result
