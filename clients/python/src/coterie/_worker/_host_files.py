"""Warns of files that calls leave on a host of `up --like-ssh`, at paths where the client would look for them in vain."""

from __future__ import annotations

import itertools
import os
import sys
import tempfile
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from .._files._archive import Stamp, stamp

_WATCHED_ENTRIES = 1000
_STAYS = "calls wrote files into their host's own {}, where they stay: write to relative paths, and pass out= or return_files="


def _unshared(folders: Sequence[str], inodes: Mapping[str, int]) -> list[str]:
    return [each for each in folders if each in inodes and (not os.path.exists(each) or os.stat(each).st_ino != inodes[each])]


class HostWrites:
    """Like `HostFolder`, for the path of the client's project. That may be a busy home, so only files that Python opens count."""

    def __init__(self, folders: Sequence[str], out: Sequence[str], inodes: Mapping[str, int]) -> None:
        # `Strays` looks after the folders that do not exist yet.
        self._folders = list(filter(os.path.exists, _unshared(folders, inodes)))
        self._spared = tuple(os.path.join(folder, "") for folder in (os.getcwd(), tempfile.gettempdir(), "/dev", *out))
        self._found: list[str] = []

    def watch(self) -> None:
        if self._folders:
            sys.addaudithook(self._on_event)

    def notes(self) -> list[str]:
        return [_STAYS.format(folder) for folder in self._found[:1]]

    def _on_event(self, event: str, args: tuple[Any, ...]) -> None:
        if event == "open" and not self._found and args[2] & os.O_CREAT and not isinstance(args[0], int):
            path = os.fsdecode(args[0])
            if not path.startswith(self._spared) and "/." not in path and "/__pycache__/" not in path:
                self._found = [folder for folder in self._folders if path.startswith(folder + "/")]


class HostFolder:
    """Notices writes to the path of the client's `out`, if the host has another folder there.

    Other workers and programs write there too, so `Watch` could not tell which files are complete, or a call's.
    """

    def __init__(self, out: Sequence[str], inodes: Mapping[str, int]) -> None:
        self._stamps = {folder: self._scan(folder) for folder in _unshared(out, inodes)}

    def notes(self) -> list[str]:
        found = [folder for folder, stamps in self._stamps.items() if self._scan(folder) != stamps]
        if found:
            self._stamps = {}
        return [_STAYS.format(folder) for folder in found[:1]]

    @staticmethod
    def _scan(folder: str) -> list[Stamp | None]:
        paths = (Path(directory, name) for directory, children, names in os.walk(folder) for name in (".", *children, *names))
        return [stamp(path) for path in itertools.islice(paths, _WATCHED_ENTRIES)]
