"""What the shards of a job have written, also while they run."""

from __future__ import annotations

import base64
import json
from collections.abc import Iterator

from .._connection._transport import Transport, error_from
from .._errors import CoterieError
from .._job_logs import LogChunk


class LogStream:
    """Yields chunks, and None for each heartbeat. It resumes at another node after a failure, and repeats nothing."""

    def __init__(self, transport: Transport, path: str, shard: int | None = None, follow: bool = True, running: bool = True) -> None:
        self._transport, self._path = transport, path
        self._query: dict[str, str | int] = {"follow": int(follow), "running": int(running)}
        if shard is not None:
            self._query["shard"] = shard
        #: The offset up to which each attempt's stream has been yielded.
        self._ends: dict[tuple[object, ...], int] = {}

    def __iter__(self) -> Iterator[LogChunk | None]:
        return self._transport.stream(f"{self._path}/logs", lambda: self._query, self._parse)

    def _parse(self, chunks: Iterator[bytes]) -> Iterator[LogChunk | None]:
        repeated = dict(self._ends)
        for line in _lines(chunks):
            if not line:
                yield None
                continue
            item = json.loads(line)
            if "end" in item:
                return
            if "stream" not in item:
                raise error_from(item)
            key, data = (item["shard"], item["attempt"], item["node"], item["stream"]), base64.b64decode(item["base64"])
            skipped = max(0, repeated.pop(key, 0) - item["offset"])
            self._ends[key] = item["offset"] + len(data)
            if data[skipped:]:
                yield LogChunk(*key, item["offset"] + skipped, data[skipped:])
        raise CoterieError("unavailable", "the log stream ended early")


def _lines(chunks: Iterator[bytes]) -> Iterator[bytes]:
    rest = b""
    for chunk in chunks:
        *lines, rest = (rest + chunk).split(b"\n")
        yield from lines
