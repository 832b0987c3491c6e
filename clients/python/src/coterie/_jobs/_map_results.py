"""Reads the results of `Cluster.map`."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from .._connection._transport import Transport
from .._errors import CoterieError, JobFailed
from .._files._archive import StrPath
from .._files._uploads import Uploads
from .._files._written import Output
from .._protocol import LEAF, decode_outcomes, decode_stored
from .._replies import _outcomes
from .._replies._printing import Printer
from .._results import ShardResult
from ._nodes import LeftOut
from ._result_stream import ResultStream

#: The leaf command of a durable map. Its argument marks the job as one, and numbers the format of its results.
MAP_LEAF = f"{LEAF} map-1"


def _results(transport: Transport, path: str) -> Iterator[ShardResult]:
    # The results are unpickled, so they must not be those of somebody else's job.
    stream, done = ResultStream(transport, path, only_mine=True), set()
    for result in stream:
        if result and result.shard not in done:
            done.update([result.shard] if result.ok else [])
            yield result
    if (missing := stream.end["shards"]["successful"] - len(done)) > 0:
        raise CoterieError("notFound", f"{missing} results of job {stream.end['id']} were removed or are lost", "submit the job again")


def values(transport: Transport, path: str, status: dict[str, Any], out: StrPath | None, default: object) -> list[Any]:
    if status["state"] != "succeeded" and default is ...:
        raise JobFailed(status)
    found, output = [default] * (status["shards"]["total"] or 0), None if out is None else Output(out, Uploads.of(status))
    warned: set[str] = set()
    printer = Printer()
    for result in _results(transport, path):
        if result.ok:
            reply = decode_stored(result.output)
            (outcome,) = decode_outcomes(reply.outcomes)
            found[result.shard] = _outcomes.load(outcome.payload, result.node)
            _outcomes.show(reply, result.node, printer, warned)
            if output:
                _outcomes.show_notes(output.write(reply.files, reply.worker), warned)
            elif reply.files:
                _outcomes.check_files(", ".join(file.path for file in reply.files[:5]), result.node, "pass out= to values()", warned)
            if not reply.files:
                _outcomes.check_files(result.discarded, result.node, "submit the job with return_files=True", warned)
    left_out = LeftOut()
    left_out.learn(transport, path, status)
    _outcomes.show_notes(left_out.notes(), warned)
    if output:
        output.check()
    return found


def failures(transport: Transport, path: str) -> dict[int, str]:
    found = {result.shard: None if result.ok else result.stderr.strip() or result.error for result in _results(transport, path)}
    return {index: text for index, text in sorted(found.items()) if text is not None}
