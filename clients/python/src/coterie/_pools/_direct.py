"""Direct shards, which travel to a job's root and back without being stored. Whoever sends them must be able to send them again."""

from __future__ import annotations

from collections.abc import Generator, Iterator
from typing import TYPE_CHECKING

from .._connection._transport import Transport
from .._jobs._result_stream import RecordReader

if TYPE_CHECKING:
    from ._lane import Lane

#: The most bytes of one shard, and of a request with several.
SHARD_BYTES = 8 << 20
REQUEST_BYTES = 4 << 20
#: A root declines shards while it has this many bytes of unanswered ones.
OPEN_BYTES = 32 << 20


def send(transport: Transport, path: str, channel: str, first: int, frames: list[bytes]) -> None:
    """Sends shards that are numbered from `first`. It does not wait out a failure, because only the channel's node takes them."""
    transport.call("POST", f"{path}/direct", b"".join(frames), query={"channel": channel, "first": first}, timeout=0)


def receive(transport: Transport, path: str, sender: Lane) -> bool:
    """Opens a channel, and passes its answers on until it is closed. Returns whether the root was reached."""

    def parse(chunks: Iterator[bytes]) -> Generator[bool, None, None]:
        reader, channel = RecordReader(chunks), None
        try:
            while sender.channel == channel and not reader.is_at_end():
                head = reader.head()
                if head and "channel" in head:
                    channel = sender.channel = head["channel"]
                    yield True
                elif head and "declined" in head:
                    sender._on_answer(head["declined"], None)
                elif head:
                    sender._on_answer(head["shard"], reader.result(head))
        finally:
            sender._lose_channel(channel)

    # The results are unpickled, so they must not be those of somebody else's job with the same name.
    return any(list(transport.stream(f"{path}/direct", lambda: {"mine": 1}, parse)))
