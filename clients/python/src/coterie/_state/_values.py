"""Keeps the large pieces of pickles once, by digest and on disk, however many calls contain them.

The pickler writes each long string and 64 KiB of other data by itself, and leaves the memory of an array out as a buffer. Put together
again, the pieces are the same pickle, so each call still gets its own copy of its arguments, as they were at its submission.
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

from .._protocol import OutOfBand

_LARGE_BYTES = 64 << 10
#: If the small pieces of a pickle are more than this, they become values too, because a batch is limited.
_SMALL_PIECES_BYTES = 4 << 20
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

    def read(self, start: int = 0, size: int | None = None) -> bytes:
        size = self.size - start if size is None else size
        return self._place[start : start + size] if isinstance(self._place, bytes) else self._place[0].read(self._place[1] + start, size)

    def __reduce__(self) -> tuple[object, ...]:
        return str, (self.digest,)


@dataclass(frozen=True)
class Buffer:
    """A value that is the next buffer of its pickle. A worker can map it instead of copying it."""

    value: Value

    def __reduce__(self) -> tuple[object, ...]:
        return OutOfBand, (self.value.digest,)


_Item = bytes | Value | Buffer


@dataclass(frozen=True)
class Pieces:
    """A pickle with values. Unpickles as a tuple, and its length is that of the other pieces."""

    items: tuple[_Item, ...]

    def __len__(self) -> int:
        return sum(len(item) for item in self.items if isinstance(item, bytes))

    def __bool__(self) -> bool:
        return True

    def __reduce__(self) -> tuple[object, ...]:
        return tuple, (self.items,)


Part = bytes | Pieces


def _items(parts: Iterable[Part]) -> list[_Item]:
    return [item for part in parts for item in (part.items if isinstance(part, Pieces) else [part])]


def _part(items: list[Any]) -> Part:
    return b"".join(items) if {Value, Buffer}.isdisjoint(map(type, items)) else Pieces(tuple(items))


def join(*parts: Part) -> Part:
    return _part(_items(parts))


def flatten(part: Part) -> tuple[bytes, list[bytes]]:
    """The pickle and its buffers."""
    items = _items([part])
    data = b"".join(item if isinstance(item, bytes) else item.read() for item in items if not isinstance(item, Buffer))
    return data, [item.value.read() for item in items if isinstance(item, Buffer)]


def values_in(*parts: Part) -> list[Value]:
    return [item.value if isinstance(item, Buffer) else item for item in _items(parts) if not isinstance(item, bytes)]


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
        values = tuple(dict.fromkeys(values_in(*parts)))
        with self._lock:
            for value in values:
                value.is_shared = _remember(self._uses, value.digest) > 1 or value.is_shared
        return values


class Writer:
    """The file to which a pickler writes. Large writes become values in the store."""

    __slots__ = ("store", "_items", "_stand_ins")

    def __init__(self, store: Store) -> None:
        self.store = store
        self._items: list[_Item] = []
        self._stand_ins: dict[int, tuple[pickle.PickleBuffer, Value]] = {}

    def write(self, data: bytes) -> None:
        if type(data) is not bytes or len(data) >= _LARGE_BYTES:
            raw = pickle.PickleBuffer(data).raw()
            self._items.append(self.store.add(raw) if len(raw) >= _LARGE_BYTES else bytes(raw))
        else:
            self._items.append(data)

    def stand_in(self, value: Value) -> pickle.PickleBuffer:
        """An object that the pickler writes as a buffer with this content."""
        buffer = pickle.PickleBuffer(bytearray())
        self._stand_ins[id(buffer)] = buffer, value
        return buffer

    def keeps_in_band(self, buffer: pickle.PickleBuffer) -> bool:
        """The pickler's `buffer_callback`."""
        if id(buffer) in self._stand_ins:
            value = self._stand_ins.pop(id(buffer))[1]
        elif len(raw := buffer.raw()) >= _LARGE_BYTES and not raw.readonly:
            value = self.store.add(raw)
        else:
            return True
        self._items.append(Buffer(value))
        return False

    def take(self) -> Part:
        items, self._items = self._items, []
        part = _part(items)
        return self.store.whole(part) if len(part) > _SMALL_PIECES_BYTES else part
