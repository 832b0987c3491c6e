"""Keeps the large pieces of pickles once, by digest and on disk, however many calls contain them.

The pickler writes each array, long string and 64 KiB of other data by itself. Put together again, the pieces are the same pickle,
so each call still gets its own copy of its arguments, as they were at its submission.
"""

from __future__ import annotations

import contextlib
import hashlib
import pickle
import tempfile
import threading
import weakref
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any

_LARGE_BYTES = 64 << 10
_SEGMENT_BYTES = 64 << 20
_REMEMBERED_DIGESTS = 1 << 16


class _Segment:
    """A temporary file without a name, which is gone when none of its values is needed."""

    def __init__(self) -> None:
        self._file, self._lock, self.size = tempfile.TemporaryFile(buffering=0), threading.Lock(), 0
        weakref.finalize(self, self._file.close).atexit = False  # Calls are still sent at exit.

    def append(self, data: memoryview) -> int:
        with self._lock:
            start = self._file.seek(self.size)
            while data:
                data = data[self._file.write(data) :]
            self.size = self._file.tell()
        return start

    def read(self, start: int, size: int) -> bytes:
        with self._lock, open(self._file.fileno(), "rb", closefd=False) as file:
            file.seek(start)
            return file.read(size)


@dataclass(eq=False)
class Value:
    """A large piece of a pickle, kept on disk if possible. In a batch it unpickles as its digest."""

    digest: str
    size: int
    _place: tuple[_Segment, int] | bytes
    #: More than one call has used it.
    is_shared: bool = False

    def read(self) -> bytes:
        return self._place if isinstance(self._place, bytes) else self._place[0].read(self._place[1], self.size)

    def __reduce__(self) -> tuple[object, ...]:
        return str, (self.digest,)


@dataclass(frozen=True)
class Pieces:
    """A pickle with values. Unpickles as a tuple, and its length is that of the other pieces."""

    items: tuple[bytes | Value, ...]

    def __len__(self) -> int:
        return sum(len(item) for item in self.items if isinstance(item, bytes))

    def __bool__(self) -> bool:
        return True

    def __reduce__(self) -> tuple[object, ...]:
        return tuple, (self.items,)


Part = bytes | Pieces


def _items(parts: Iterable[Part]) -> list[bytes | Value]:
    return [item for part in parts for item in (part.items if isinstance(part, Pieces) else [part])]


def _part(items: list[Any]) -> Part:
    return Pieces(tuple(items)) if Value in map(type, items) else b"".join(items)


def join(*parts: Part) -> Part:
    return _part(_items(parts))


def flatten(part: Part) -> bytes:
    return b"".join(item if isinstance(item, bytes) else item.read() for item in _items([part]))


def total_size(values: Iterable[Value]) -> int:
    return sum(value.size for value in values)


def _remember(counts: dict[str, int], digest: str) -> int:
    counts[digest] = count = counts.pop(digest, 0) + 1
    if len(counts) > _REMEMBERED_DIGESTS:
        del counts[next(iter(counts))]
    return count


class Store:
    """Keeps each value once, for as long as a call refers to it. Safe across threads."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._values: weakref.WeakValueDictionary[str, Value] = weakref.WeakValueDictionary()
        self._uses: dict[str, int] = {}
        self._segment: _Segment | None = None

    def add(self, data: memoryview) -> Value:
        digest = hashlib.sha256(data).hexdigest()
        with self._lock:
            if (value := self._values.get(digest)) is None:
                value = self._values[digest] = Value(digest, len(data), self._write(data))
        return value

    def _write(self, data: memoryview) -> tuple[_Segment, int] | bytes:
        with contextlib.suppress(OSError):  # Without room for temporary files, it stays in memory.
            segment = self._segment or _Segment()
            self._segment = None
            start = segment.append(data)
            self._segment = segment if segment.size < _SEGMENT_BYTES else None
            return segment, start
        return bytes(data)

    def whole(self, part: Part) -> Part:
        """Turns the small pieces of a part into values too."""
        return part and _part([self.add(memoryview(item)) if isinstance(item, bytes) else item for item in _items([part])])

    def use(self, *parts: Part) -> tuple[Value, ...]:
        """Returns the values in the parts of one call, and marks those as shared that an earlier call has used."""
        if Pieces not in map(type, parts):
            return ()
        values = tuple(dict.fromkeys(item for item in _items(parts) if isinstance(item, Value)))
        with self._lock:
            for value in values:
                value.is_shared = _remember(self._uses, value.digest) > 1 or value.is_shared
        return values

    def in_use(self, digests: Iterable[str]) -> list[Value]:
        with self._lock:
            return [value for digest in digests if (value := self._values.get(digest))]


class Writer:
    """The file to which a pickler writes. Large writes become values in the store."""

    __slots__ = ("_store", "_items")

    def __init__(self, store: Store) -> None:
        self._store = store
        self._items: list[bytes | Value] = []

    def write(self, data: bytes) -> None:
        if type(data) is not bytes or len(data) >= _LARGE_BYTES:
            raw = pickle.PickleBuffer(data).raw()
            self._items.append(self._store.add(raw) if len(raw) >= _LARGE_BYTES else bytes(raw))
        else:
            self._items.append(data)

    def take(self) -> Part:
        items, self._items = self._items, []
        return _part(items)


class Delivery:
    """Decides which values travel with the batches of one job.

    Values among the job's files never do. A batch cannot be addressed to a worker, so another value is attached once for each
    worker, and as often again whenever a worker reports that it lacks it.
    """

    def __init__(self, shipped: Iterable[Value]) -> None:
        self.shipped = {value.digest for value in shipped}
        self._copies: dict[str, int] = {}

    def lacking(self, values: Iterable[Value]) -> list[Value]:
        return [value for value in values if value.digest not in self.shipped]

    def attach(self, values: Iterable[Value], workers: int, was_missed: bool) -> list[Value]:
        lacking = self.lacking(values)
        for value in lacking if was_missed else ():
            self._copies.pop(value.digest, None)
        return [value for value in lacking if not value.is_shared or _remember(self._copies, value.digest) <= workers]
