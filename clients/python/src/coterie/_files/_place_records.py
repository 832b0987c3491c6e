"""Where the files of an in-place job belong, and what deliveries have written there.

The command line reads and writes the same records; `PlaceRecord.swift` and `DeliveredFiles.swift` describe them.
"""

from __future__ import annotations

import contextlib
import hashlib
import os
import secrets
import sys
import time
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any, NamedTuple

from .._errors import CoterieError
from ._uploads import record_path


def text_digest(text: str) -> str:
    return hashlib.sha256(os.fsencode(text)).hexdigest()


def job_tag(status: Mapping[str, Any]) -> str:
    """Tells the job with this document from another one with its id."""
    return f"{status['id']}@{status.get('submittedAt', '-')}"


def _lines(path: Path) -> list[str]:
    return [line[:-1] for line in os.fsdecode(path.read_bytes()).split("\0") if line.endswith("\n")] if path.exists() else []


def _append(path: Path, lines: Iterable[str], *, durably: bool = False) -> None:
    path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    with open(path, "ab", opener=lambda name, flags: os.open(name, flags, 0o600)) as file:
        file.write(os.fsencode("".join(f"\0{line}\n" for line in lines)))
        if durably:
            file.flush()
            os.fsync(file.fileno())


def _replace(path: Path, lines: Iterable[str]) -> None:
    _append(staged := path.with_name(f"{secrets.token_hex(8)}.new"), lines, durably=True)
    staged.replace(path)


class PlaceRecord:
    def __init__(self, id: str) -> None:
        self._path = record_path(f"{id}+place")
        self._read()

    def _read(self) -> None:
        pairs = [line.partition(" ")[::2] for line in _lines(self._path)]
        values = dict(pairs)
        #: Empty if this machine has no such record.
        self.root, self.tag = values.get("root", ""), values.get("job", "")
        self.time = int(values.get("time", 0))
        self.is_pending = bool(self.root) and "ended" not in values
        self.applied = {int(value) for name, value in pairs if name == "applied"}

    @staticmethod
    def create(status: Mapping[str, Any], root: str) -> None:
        _replace(record_path(f"{status['id']}+place"), [f"job {job_tag(status)}", f"root {root}", f"time {time.time_ns()}"])

    @contextlib.contextmanager
    def locked(self) -> Iterator[None]:
        """Makes this object the only one that delivers the job, where the system has locks."""
        with open(self._path, "ab") as file:
            if sys.platform != "win32":
                import fcntl

                try:
                    fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
                except BlockingIOError:
                    message = f"another client is putting the files of this job into {self.root}"
                    raise CoterieError("busy", message, "wait for it, or end it") from None
                except OSError:
                    pass
            self._read()
            yield

    def note(self, line: str) -> None:
        _append(self._path, [line])


class Delivered(NamedTuple):
    job: str
    shard: int
    #: `unique` if the file has taken the place of an input, so that it cannot be made again, and otherwise `result`.
    kind: str
    fingerprint: str


def _line(name: str, file: Delivered) -> str:
    return f"{' '.join(map(str, file))} {name}"


class DeliveredFiles:
    def __init__(self, root: Path) -> None:
        self._path = record_path(f"folder+{text_digest(str(root))[:32]}")
        self._files: dict[str, Delivered] = {}
        for line in (lines := _lines(self._path)):
            with contextlib.suppress(ValueError):
                job, shard, kind, fingerprint, name = line.split(" ", 4)
                self._files[name] = Delivered(job, int(shard), kind, fingerprint)
        if len(lines) > 2 * len(self._files) + 1_000:
            _replace(self._path, (_line(name, file) for name, file in self._files.items()))

    def get(self, name: str) -> Delivered:
        """Has empty fields if no delivery has written this relative path."""
        return self._files.get(name, Delivered("", 0, "", ""))

    def add(self, name: str, file: Delivered) -> None:
        self._files[name] = file
        _append(self._path, [_line(name, file)])
