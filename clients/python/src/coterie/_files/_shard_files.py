"""Finds the files and folders of `shard_files=` and `file_columns=`, and packs them as the input of a job."""

from __future__ import annotations

import glob
import os
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import IO, Any

from .._limits import SHARDS
from ._archive import Content, Source, StrPath, Tree, folder_contents, write_archive
from ._doubts import doubt
from ._uploads import Uploads
from ._windows import with_slashes


def _matches(pattern: str) -> tuple[list[str], int]:
    """The paths, and how many parts of each the pattern has before its first wildcard."""
    # A name may contain brackets or stars.
    if os.path.isdir(pattern):
        return glob.glob(os.path.join(glob.escape(pattern), "**"), recursive=True), len(Path(pattern).parts)
    if os.path.exists(pattern):
        return [pattern], len(Path(pattern).parts)
    pattern = os.path.expanduser(pattern)
    parts = Path(pattern).parts
    return glob.glob(pattern, recursive=True), next((n for n, part in enumerate(parts) if set(part) & set("*?[")), len(parts))


def _place(path: Path, fixed: int) -> str:
    """Where a leaf finds the file, as with `coterie scatter --files`."""
    if not path.anchor and ".." not in path.parts:
        return path.as_posix()
    start = max([fixed, *(n + 1 for n, part in enumerate(path.parts) if part == "..")])
    return "/".join(path.parts[start:]) or path.name


def _chosen(pattern: str, matches: list[str], left_out: set[str]) -> list[str]:
    """The files, or the folders if the pattern has a wildcard and ends with a slash or matches nothing else.

    `left_out` gets the folders that the user may have meant too.
    """
    files, folders = list(filter(os.path.isfile, matches)), [path.rstrip("/") for path in matches if os.path.isdir(path)]
    if os.path.exists(pattern) or not folders:
        return files
    is_recursive = "**" in Path(pattern).parts
    if pattern.endswith("/") or not files and not is_recursive:
        return folders
    if not is_recursive and Path(pattern).name == "*":
        left_out.update(folders)
    return files


def _files(patterns: Iterable[StrPath]) -> Iterator[tuple[str, Path]]:
    if isinstance(patterns, str | os.PathLike):
        raise TypeError("shard_files must be a list of paths or patterns")
    seen: set[str] = set()
    folders: set[str] = set()
    overshadowed: dict[str, str] = {}
    for pattern in map(with_slashes, map(os.fsdecode, list(SHARDS.within(patterns, "shard_files")))):
        if set(pattern) & set("*?") and os.path.isfile(pattern) and pattern in (others := glob.glob(pattern, recursive=True)):
            overshadowed |= dict.fromkeys(filter(os.path.isfile, others), pattern)
        matches, fixed = _matches(pattern)
        for path in (matches := list(map(with_slashes, matches))):
            if not os.path.exists(path):
                doubt(f"left out {path}: the link leads to no file")
        if not (files := sorted(_chosen(pattern, matches, folders), key=os.fsencode)):
            raise FileNotFoundError(f"no file matches {pattern}: patterns start in the current directory, and ** also searches below it")
        for path in files:
            if path not in seen:
                seen.add(path)
                yield _place(Path(path), fixed), Path(path)
    for path in seen if folders else ():
        folders -= {path, *(path[:end] for end, character in enumerate(path) if character == "/")}
    if folders:
        remedy = "end the pattern with / to make each folder a shard, or with ?* to take only the files"
        doubt(f"left out folders such as {min(folders)} ({remedy})")
    if path := min(overshadowed.keys() - seen, default=""):
        doubt(f"left out files such as {path}: {overshadowed[path]} is the name of a file, so it is not taken for a pattern (rename it)")


def common_root(patterns: Iterable[StrPath]) -> str:
    """The folder below which all these files have the paths that their shards see."""
    folders = {path.parents[len(Path(place).parts) - 1] for place, path in _files(patterns)}
    first, *others = sorted({os.path.realpath(folder) for folder in folders}) or [os.path.realpath(".")]
    if others:
        problem = f"files come back in place below one folder, but the inputs start in {first} and {others[0]}"
        raise ValueError(f"{problem}: name them by relative paths from a common folder")
    return first


def _entries(place: str, path: Path, shipped: Tree) -> list[tuple[str, Source]]:
    """A file, or a folder and its contents."""
    entries: list[tuple[str, Source]] = [(place, path)]
    if path.is_dir():
        contents = folder_contents(path.resolve())
        entries += [(f"{place}/{name}", contents[name]) for name in sorted(contents, key=os.fsencode)]
    for name, source in entries:
        other = shipped.get(name)
        if not isinstance(other, Path) or not isinstance(source, Path) or source.is_dir():
            continue
        if not (other.is_file() and (other.samefile(source) or other.read_bytes() == source.read_bytes())):
            raise ValueError(f"the input file {source} would replace the shipped {name}: rename one")
    return entries


def pack_shards(patterns: Iterable[StrPath], shipped: Tree, query: dict[str, str], uploads: Uploads) -> IO[bytes]:
    """A temporary tar file with one file or folder for each shard. Adds to `query` what the request with it needs."""
    files = list(_files(patterns))
    if any(path.is_dir() for _, path in files):
        query["folders"] = "1"
    entries = [entry for place, path in files for entry in _entries(place, path, shipped)]
    uploads.add(source for _, source in entries)
    return write_archive(entries)


def pack_rows(sheet: bytes, files: Iterable[Mapping[str, Any]], shipped: Tree, uploads: Uploads) -> IO[bytes]:
    """A temporary tar file with a sample sheet, and then the files and folders that the cluster has found in its cells."""
    entries: list[tuple[str, Source]] = [("sheet", Content(sheet))]
    for file in files:
        if not ((path := Path(file["path"])).is_file() or path.is_dir()):
            place = f"the sample sheet, line {file['line']}, column {file['column']}"
            raise FileNotFoundError(f"{place}: there is no file or folder {file['path']!r}: paths start in the current directory")
        entries += _entries(file["name"], path, shipped)
    uploads.add(source for _, source in entries)
    return write_archive(entries)
