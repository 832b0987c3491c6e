"""Reads the results of `Cluster.map`."""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping
from typing import Any

from .._connection._transport import Transport
from .._errors import CoterieError, JobFailed
from .._files._archive import StrPath
from .._files._uploads import Uploads
from .._files._written import Output
from .._protocol import LEAF, Reply, decode_outcomes, decode_stored
from .._replies import _outcomes, _unshipped
from .._replies._printing import Printer
from .._results import ShardResult
from ._nodes import LeftOut
from ._result_stream import ResultStream

#: The leaf command of a durable map. Its argument marks the job as one, and numbers the format of its results.
MAP_LEAF = f"{LEAF} map-1"


def is_map(status: Mapping[str, Any]) -> bool:
    return MAP_LEAF in status.get("leaf", "")


class Reader:
    """Reads a map's results in the order in which they were stored. None stands for two seconds without one."""

    def __init__(self, transport: Transport, path: str, status: dict[str, Any], out: StrPath | None = None) -> None:
        self._transport, self._path, self._status = transport, path, status
        self._output: Output | None = None if out is None else Output(out, Uploads.of(status))
        self._limit: float = math.inf
        #: The job's document, once all its results are read.
        self.end: dict[str, Any] = {}
        #: The problem of each call that is stored as a success, and has no value all the same.
        self.refused: dict[int, str] = {}

    def stop_after(self, status: dict[str, Any]) -> None:
        """If the job was running in this document, only the results that it had then are read."""
        if status["state"] == "running":
            self._status, self._limit = status, sum(status["shards"][kind] for kind in ("successful", "failed", "timedOut"))

    def results(self) -> Iterator[ShardResult | None]:
        # The results are unpickled, so they must not be those of somebody else's job.
        stream = ResultStream(self._transport, self._path, only_mine=True)
        seen: set[int] = set()
        done: set[int] = set()
        for result in stream if self._limit else ():
            if not result:
                yield None
            elif result.shard not in done:
                seen.add(result.shard)
                done.update([result.shard] if result.ok else [])
                yield result
            if len(seen) >= self._limit:
                return
        self.end = stream.end
        if self.end and (missing := self.end["shards"]["successful"] - len(done)) > 0:
            raise CoterieError("notFound", f"{missing} results of job {self.end['id']} were removed or are lost", "submit the job again")

    def accept(self, result: ShardResult) -> Reply | None:
        """None if the call has failed or missed files. A worker cannot tell that for a reused result, or outside of `UNSHIPPED`."""
        if not result.ok:
            return None
        reply = decode_stored(result.output)
        for use in reply.news.uses:
            if problem := _unshipped.incomplete_listing(use, self._status.get("filesGivenAtMilliseconds", 0) / 1000):
                self.refused[result.shard] = f"{problem} (submit the map again, because a retry keeps this call's result)"
                return None
        return reply

    def values(self, is_strict: bool = True) -> Iterator[tuple[int, Any] | None]:
        """Also shows what the calls have printed, and writes their files.

        A failed call gives None. So does a `refused` one, which with `is_strict` raises at the end.
        """
        warned: set[str] = set()
        printer, output = Printer(), self._output
        for result in self.results():
            if not (result and (reply := self.accept(result))):
                yield None
                continue
            (outcome,) = decode_outcomes(reply.outcomes)
            value = _outcomes.load(outcome.payload, result.node)
            _outcomes.show(reply, result.node, printer, warned)
            if output:
                _outcomes.show_notes(output.write(reply.files, reply.worker), warned)
            elif reply.files:
                _outcomes.check_files(", ".join(file.path for file in reply.files[:5]), result.node, "pass out= to values()", warned)
            if not reply.files:
                _outcomes.check_files(result.discarded, result.node, "submit the job with return_files=True", warned)
            yield result.shard, value
        left_out = LeftOut()
        left_out.learn(self._transport, self._path, self.end or self._status)
        _outcomes.show_notes(left_out.notes(), warned)
        if output:
            output.check()
        if is_strict and self.refused:
            raise RuntimeError(self.refused[min(self.refused)])


def values(transport: Transport, path: str, status: dict[str, Any], out: StrPath | None, default: object) -> list[Any]:
    if status["state"] != "succeeded" and default is ...:
        raise JobFailed(status)
    reader = Reader(transport, path, status, out)
    reader.stop_after(status)
    found = dict(filter(None, reader.values(is_strict=default is ...)))
    return [found.get(index, default) for index in range(max(status["shards"]["total"] or 0, max(found, default=-1) + 1))]


def failures(transport: Transport, path: str, status: dict[str, Any]) -> dict[int, str]:
    reader = Reader(transport, path, status)
    reader.stop_after(status)
    found: dict[int, str | None] = {}
    for result in filter(None, reader.results()):
        found[result.shard] = None if reader.accept(result) else reader.refused.get(result.shard) or result.stderr.strip() or result.error
    return {index: text for index, text in sorted(found.items()) if text is not None}
