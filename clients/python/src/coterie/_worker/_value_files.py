"""Gives a worker the large values of its calls: from their batch, from the job's files, or from packs that the node has fetched."""

from __future__ import annotations

import functools
import mmap
import os
import pickle
import socket
import weakref
from collections.abc import Iterable, Iterator, Mapping

from .._protocol import ITEM_INDEX, ITEM_VALUES, VALUES, Batch, Location, OutOfBand, Received

#: The leaf sets this variable to the name of its socket if the job can have packs.
_SOCKET = os.environ.pop("COTERIE_VALUES", None)
#: Mapping a smaller buffer takes longer than reading it.
_MAPPED_BYTES = 256 << 10
#: Each mapping holds a file descriptor, and calls may keep their arguments.
_MOST_MAPPINGS = 64


class ValueMissing(Exception):
    """A call has removed a file of the job."""


class PackMissing(Exception):
    """Its arguments are the pack's name, and the code and text of the node's error."""


def has_packs() -> bool:
    """Whether the cluster is at the feature level that brought packs, and replies in pieces."""
    return _SOCKET is not None


class PackFiles:
    """In the worker's parent process, so that the wait for a pack does not count towards `call_timeout`."""

    def __init__(self) -> None:
        self._paths: dict[str, str] = {}

    def paths(self, batch: Batch) -> dict[str, str]:
        """The `Batch.paths`."""
        names = dict.fromkeys(place.pack for place in batch.values.values() if type(place) is Location)
        if names:
            known = {name: path for name, path in self._paths.items() if name in names and os.path.exists(path)}
            self._paths = {name: known.get(name) or _fetch(name) for name in names}
        return self._paths if names else {}


def _fetch(name: str) -> str:
    if _SOCKET is None:
        raise PackMissing(name, "conflict", "the job has no values")
    with socket.socket(socket.AF_UNIX) as leaf, leaf.makefile("rb") as answers:
        leaf.connect(f"\0{_SOCKET}")
        leaf.sendall(f"{name}\n".encode())
        answer = os.fsdecode(answers.read())
    if not answer.startswith("/"):
        raise PackMissing(name, *answer.partition(": ")[::2])
    return answer


class ValueFiles:
    """In the process that runs the calls."""

    def __init__(self) -> None:
        self._shipped, self._item_values, self._item_index = map(os.path.abspath, (VALUES, ITEM_VALUES, ITEM_INDEX))
        self._values: Mapping[str, bytes | Location] = {}
        self._paths: dict[str, str] = {}
        self._mappings: weakref.WeakSet[mmap.mmap] = weakref.WeakSet()

    def receive(self, batch: Batch) -> None:
        self._values, self._paths = batch.values, batch.paths

    def join(self, *parts: Received) -> bytes:
        """The pickles, followed by the digests of their buffers, so that the result differs whenever the parts do."""
        items = _items(parts)
        data = [item if type(item) is bytes else self._read(item) for item in items if not isinstance(item, OutOfBand)]
        return b"".join(data + [item.digest.encode() for item in items if isinstance(item, OutOfBand)])

    def buffers(self, *parts: Received) -> Iterator[bytearray | memoryview]:
        """New memory for each of the pickles' buffers. A write into it changes no other."""
        mappings: dict[str, memoryview] = {}
        taken: set[str] = set()
        for digest in (item.digest for item in _items(parts) if isinstance(item, OutOfBand)):
            if isinstance(place := self._values.get(digest), bytes):
                yield bytearray(place)
                continue
            path, offset, size = self._locate(digest, place)
            with open(_open(path), "rb") as file:
                # Equal arrays of one call are one value, but must not share their memory.
                if size >= _MAPPED_BYTES and digest not in taken and (path in mappings or len(self._mappings) < _MOST_MAPPINGS):
                    if path not in mappings:
                        self._mappings.add(mapping := mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_COPY))
                        mappings[path] = memoryview(mapping)
                    taken.add(digest)
                    memory: bytearray | memoryview = mappings[path][offset : offset + size]
                else:
                    file.seek(offset)
                    file.readinto(memory := bytearray(size))
            yield memory

    def _locate(self, digest: str, place: Location | None) -> tuple[str, int, int]:
        if place:
            return self._paths[place.pack], place.offset, place.size
        try:
            return (path := f"{self._shipped}/{digest}"), 0, os.path.getsize(path)
        except FileNotFoundError:
            if digest not in self._item_places:
                raise ValueMissing from None
            return self._item_values, *self._item_places[digest]

    @functools.cached_property
    def _item_places(self) -> dict[str, tuple[int, int]]:
        with open(_open(self._item_index), "rb") as file:
            places: dict[str, tuple[int, int]] = pickle.load(file)
        return places

    def _read(self, digest: bytes | str) -> bytes:
        assert isinstance(digest, str)
        if isinstance(place := self._values.get(digest), bytes):
            return place
        path, offset, size = self._locate(digest, place)
        with open(_open(path), "rb") as file:
            file.seek(offset)
            return file.read(size)


def _items(parts: Iterable[Received]) -> list[bytes | str | OutOfBand]:
    return [item for part in parts for item in (part if isinstance(part, tuple) else [part])]


def _open(path: str) -> int:
    try:
        return os.open(path, os.O_RDONLY)
    except FileNotFoundError:
        raise ValueMissing from None
