"""A job's running shards, and the pieces of their output."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Literal


@dataclass(frozen=True)
class RunningShard:
    shard: int
    #: The attempt's number, from 1.
    attempt: int
    node: str
    #: The shard's argument, file or parameters.
    label: str
    seconds: float

    @property
    def is_silent(self) -> bool:
        """Whether its leaf does not answer, as on a host that is down. `seconds` is then 0."""
        return self.seconds == 0


@dataclass(frozen=True)
class PastAttempt:
    """An attempt of a slow shard that has ended without a result."""

    shard: int
    #: The job's run and the attempt's number in it, both from 1.
    run: int
    attempt: int
    node: str
    state: Literal["failed", "timedOut", "lost", "cancelled"]
    error: str
    #: In RFC 3339.
    started_at: str
    seconds: float
    #: The end of each stream.
    stdout: str = field(repr=False)
    stderr: str = field(repr=False)


@dataclass(frozen=True)
class Checkpoint:
    """The stored checkpoint of an unfinished shard. `size` and `age`, in bytes and seconds, are None if it has only a problem."""

    shard: int
    size: int | None
    age: float | None
    #: What keeps the shard from storing or restoring at present, if anything does.
    problem: str


@dataclass(frozen=True)
class LogChunk:
    """A piece of a stream, which need not end with a line. The stream `failure` says why the shard or the job failed."""

    #: None for the merge, and for the job as a whole.
    shard: int | None
    attempt: int
    node: str
    stream: Literal["stdout", "stderr", "failure"]
    #: Where the piece begins in the attempt's stream.
    offset: int
    data: bytes = field(repr=False)

    @property
    def text(self) -> str:
        return self.data.decode("utf-8", "replace")
