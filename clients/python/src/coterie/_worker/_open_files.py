"""In a worker's child process: flushes the files that stay open after a batch, before they are returned.

Exit handlers never run, so nothing else would. A binary file may be an archive or a compressed stream, which only closing completes.
"""

from __future__ import annotations

import contextlib
import fcntl
import gc
import io
import os
import stat
import weakref
from collections.abc import Callable, Iterator
from typing import Any, NamedTuple

_DESCRIPTORS = "/proc/self/fd"
_BUFFERS = (io.BufferedWriter, io.BufferedRandom)


class _Opened(NamedTuple):
    descriptor: int
    inode: int
    #: The path under which the file is returned to the client.
    name: str


def _streams() -> dict[int, list[weakref.ref[Any]]]:
    """By descriptor, the buffered files and the text files directly on top of them."""
    found: dict[int, list[weakref.ref[Any]]] = {}
    kinds = (io.TextIOWrapper, *_BUFFERS)
    for stream in [each for each in gc.get_objects() if issubclass(type(each), kinds)]:
        with contextlib.suppress(Exception):  # It is closed or detached.
            buffer = stream.buffer if isinstance(stream, io.TextIOWrapper) else stream
            if isinstance(buffer, _BUFFERS) and isinstance(buffer.raw, io.FileIO):
                found.setdefault(buffer.fileno(), []).append(weakref.ref(stream))
    return found


def _is_open(stream: Any) -> bool:
    try:
        return stream is not None and not stream.closed
    except ValueError:  # It is detached.
        return False


class OpenFiles:
    def __init__(self, name_of: Callable[[str], str | None]) -> None:
        """`name_of` gives None for a path that is not returned."""
        self._name_of = name_of
        #: The file objects of each open file. Finding them visits every object, so it is repeated only for a new file.
        self._streams: dict[_Opened, list[weakref.ref[Any]]] = {}

    def _opened(self) -> Iterator[_Opened]:
        for descriptor in map(int, os.listdir(_DESCRIPTORS) if os.path.isdir(_DESCRIPTORS) else ()):
            with contextlib.suppress(OSError):
                status = os.fstat(descriptor)
                is_writable = fcntl.fcntl(descriptor, fcntl.F_GETFL) & os.O_ACCMODE != os.O_RDONLY
                is_written = is_writable and stat.S_ISREG(status.st_mode) and status.st_nlink
                if is_written and (name := self._name_of(os.readlink(f"{_DESCRIPTORS}/{descriptor}"))):
                    yield _Opened(descriptor, status.st_ino, name)

    def flush(self) -> list[str]:
        """Returns a warning for each file that may still be incomplete."""
        opened = list(self._opened())
        if not all(file in self._streams and all(_is_open(stream()) for stream in self._streams[file]) for file in opened):
            streams = _streams()
            self._streams = {file: streams.get(file.descriptor, []) for file in opened}
        names = sorted({file.name for file in opened if not self._complete(file)})
        remedy = "close it before the call returns, because workers run no exit handlers"
        return [f"a worker keeps {name} open, so the returned file may be incomplete: {remedy}" for name in names]

    def _complete(self, file: _Opened) -> bool:
        """Flushes the file. Returns whether it is known to hold all that was written."""
        streams = [stream for reference in self._streams[file] if (stream := reference()) is not None]
        try:
            for stream in streams:
                stream.flush()
        except Exception:
            return False
        return any(isinstance(stream, io.TextIOWrapper) for stream in streams)
