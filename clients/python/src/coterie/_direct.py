"""Direct shards, which travel to a job's root and back without being stored. Whoever sends them must be able to send them again."""

from __future__ import annotations

from collections.abc import Generator, Iterator
from typing import Protocol

from ._results import RecordReader, ShardResult
from ._transport import Transport

#: The most bytes of one shard, and of one request.
SHARD_BYTES = 256 << 10
REQUEST_BYTES = 4 << 20


class Sender(Protocol):
    #: The id of the open channel.
    channel: str | None

    def _on_answer(self, number: int, result: ShardResult | None) -> None:
        """Without a result, the root has declined the shard."""

    def _lose_channel(self, channel: str | None) -> None: ...


def send(transport: Transport, path: str, channel: str, first: int, frames: list[bytes]) -> None:
    """Only the node that has the channel takes them."""
    transport.call("POST", f"{path}/direct", b"".join(frames), query={"channel": channel, "first": first}, timeout=0)


def receive(transport: Transport, path: str, sender: Sender) -> bool:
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
