"""Decides how the large values of calls reach the workers of one job. No I/O, threads or clock.

A little data travels in its batch. Other values are put into *packs*, which are what the cluster calls the values of a job: the client
sends each once, and a node fetches it once for all its workers.
"""

from __future__ import annotations

import secrets
from collections.abc import Container, Iterable
from dataclasses import dataclass, field, replace

from .._errors import CoterieError
from .._protocol import STREAM_BYTES, Location
from .._state._values import Value, total_size

#: The values that only one call has travel in its batch if they are no more than this. A direct shard is several times cheaper.
_ATTACHED_BYTES = 2 << 20
#: A node fetches a whole pack for one of its values, so one of this size gets its own.
_ALONE_BYTES = 4 << 20
#: Suits all processors' vector instructions.
_ALIGNMENT = 64
#: Packs that no unanswered batch needs stay for later calls, up to this size and number. Then the older half goes.
_IDLE_BYTES, _IDLE_PACKS = 256 << 20, 256
#: How many packs a new job takes over. Each costs a commit.
_INHERITED_PACKS = 16
#: The errors of a job below feature level 8, and of a node of the previous release, which does not know the request.
_REFUSALS = ("conflict", "failed", "notFound", "badInput")


@dataclass(eq=False)
class Pack:
    #: The offset of each value, by its digest.
    offsets: dict[str, int]
    size: int
    #: Emptied after the upload, which frees their temporary files.
    values: list[Value]
    name: str = field(default_factory=lambda: secrets.token_hex(16))
    #: The cluster's receipts for the parts of a complete upload. With them, another job can take the pack over.
    receipts: list[str] = field(default_factory=list)
    is_shared: bool = False
    #: Why the upload has failed.
    error: CoterieError | None = None

    @staticmethod
    def of(values: list[Value]) -> Pack:
        offsets, end = {}, 0
        for value in values:
            offsets[value.digest] = end + -end % _ALIGNMENT
            end = offsets[value.digest] + value.size
        return Pack(offsets, end, values)


class Delivery:
    def __init__(self, earlier: Delivery | None = None) -> None:
        """The job takes over the latest shared packs of the `earlier` one."""
        #: The packs that the job has or is about to get. The most recently used one is last.
        self._packs: dict[Pack, None] = {}
        self._homes: dict[str, Pack] = {}
        self._unsent: list[Pack] = []
        self._idle_bytes = _IDLE_BYTES
        #: False once the cluster has refused a pack, as it does below feature level 8.
        self._takes_packs = True
        shared = [pack for pack in earlier._packs if pack.is_shared and pack.receipts and not pack.error] if earlier else []
        for pack in shared[-_INHERITED_PACKS:]:
            self._add(replace(pack))

    def _add(self, pack: Pack) -> None:
        self._packs[pack] = None
        self._homes.update(dict.fromkeys(pack.offsets, pack))
        self._unsent.append(pack)

    @property
    def unsent_bytes(self) -> int:
        return sum(pack.size for pack in self._unsent)

    def take_unsent(self) -> list[Pack]:
        packs, self._unsent = self._unsent, []
        return packs

    def place(self, calls: list[tuple[Value, ...]]) -> tuple[dict[str, bytes | Location], list[Pack]]:
        """Returns the `Batch.values` for calls with these values, and the packs that the batch needs."""
        values = list(dict.fromkeys(value for call in calls for value in call))
        packed = {value for call in calls if total_size(each for each in call if not each.is_shared) > _ATTACHED_BYTES for value in call}
        lacking = [value for value in values if value.digest not in self._homes]
        # A cluster that takes no packs is asked all the same for what no batch can hold, so that the calls fail with its reason.
        if self._takes_packs or total_size(lacking) > STREAM_BYTES:
            shared = [value for value in lacking if value.size < _ALONE_BYTES and value.is_shared]
            own = [value for value in lacking if value.size < _ALONE_BYTES and not value.is_shared and value in packed]
            alone = [[value] for value in lacking if value.size >= _ALONE_BYTES]
            for members in filter(None, [*alone, shared, own]):
                self._add(Pack.of(members))
        places: dict[str, bytes | Location] = {}
        used: dict[Pack, None] = {}
        for value in values:
            if pack := self._homes.get(value.digest):
                places[value.digest] = Location(pack.name, pack.offsets[value.digest], value.size)
                used[pack] = self._packs[pack] = self._packs.pop(pack)
                pack.is_shared |= value.is_shared
            else:
                places[value.digest] = value.read()
        return places, list(used)

    def forget(self, pack: Pack) -> None:
        """Later batches get the values of this pack in another."""
        pack.is_shared = False
        for digest in pack.offsets:
            if self._homes.get(digest) is pack:
                del self._homes[digest]

    def note_failure(self, pack: Pack, error: CoterieError) -> None:
        pack.error = error
        self.forget(pack)
        if error.code == "tooLarge":
            self._idle_bytes = 0
        elif not pack.receipts and error.code in _REFUSALS:
            self._takes_packs = False

    def take_surplus(self, needed: Container[Pack]) -> list[Pack]:
        """The packs to drop before another is sent, given those that unanswered batches need."""
        idle = [pack for pack in self._packs if pack not in needed]
        size, surplus = _size(idle), list[Pack]()
        if size > self._idle_bytes or len(idle) > _IDLE_PACKS:
            # A value that several calls have used is the likeliest to come again.
            for pack in sorted(idle, key=lambda pack: pack.is_shared):
                if size <= self._idle_bytes // 2 and len(idle) - len(surplus) <= _IDLE_PACKS // 2:
                    break
                self.forget(pack)
                del self._packs[pack]
                surplus.append(pack)
                size -= pack.size
        return surplus


def _size(packs: Iterable[Pack]) -> int:
    return sum(pack.size for pack in packs)
