"""Lists the files that a job ships, by the rules of `coterie scatter --workdir` and `--file`, and packs them."""

from __future__ import annotations

import io
import logging
import os
import re
import tarfile
import tempfile
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import IO, TYPE_CHECKING

if TYPE_CHECKING:
    from pathspec import GitIgnoreSpec

StrPath = str | os.PathLike[str]
log = logging.getLogger("coterie")


@dataclass(frozen=True)
class Link:
    target: str


#: The source of each path in the leaves' working directory.
Tree = dict[str, Path | bytes | Link]


def project_tree(workdir: StrPath | None, files: Iterable[StrPath]) -> Tree:
    if isinstance(files, str | os.PathLike):
        raise TypeError("files must be a list of paths")
    tree: Tree = {}
    if workdir is not None:
        root = Path(workdir).resolve(strict=True)
        tree.update(_walk(root, root, _outer_rules(root)))
    for path in map(Path, files):
        source = path.resolve(strict=True)
        place = Path(path.name.removesuffix("..")) if path.anchor or ".." in path.parts else path
        if source.is_dir():
            tree.update(((place / name).as_posix(), item) for name, item in _walk(source, source, None))
        elif tree.setdefault(place.as_posix(), source) != source:
            raise ValueError(f"two shipped files are named {place}: rename one, or ship their folders")
    return tree


_Rules = list[tuple[Path, "GitIgnoreSpec"]]


def _rules_in(directory: Path) -> _Rules:
    from pathspec import GitIgnoreSpec  # Workers do not have it.

    files = [file for file in (directory / ".git/info/exclude", directory / ".gitignore") if os.path.isfile(file)]
    return [(directory, GitIgnoreSpec.from_lines(file.read_text("utf-8-sig", "replace").splitlines())) for file in files]


def _outer_rules(root: Path) -> _Rules:
    """The rules of the repository around `root`, unless they ignore it: the user has asked for it."""
    rules: _Rules = []
    for directory in [] if (root / ".git").exists() else root.parents:
        rules = _rules_in(directory) + rules
        if (directory / ".git").exists():
            return [] if _is_ignored(root, rules) else rules
    return []


def _is_ignored(path: Path, rules: _Rules) -> bool:
    suffix = "/" if path.is_dir() and not path.is_symlink() else ""
    for directory, spec in reversed(rules):
        if (verdict := spec.check_file(path.relative_to(directory).as_posix() + suffix).include) is not None:
            return verdict
    return False


def _is_key(path: Path) -> bool:
    if path.name in ("cluster.key", "console.key"):
        return True
    with path.open("rb") as file:
        start = file.read(256).strip()
    is_checksum = "sha256" in path.name.lower()
    return start.startswith((b"CTKR\x01", b"coterie-credential-v1:")) or not is_checksum and bool(re.fullmatch(rb"[0-9a-fA-F]{64}", start))


def _walk(root: Path, directory: Path, rules: _Rules | None) -> Iterator[tuple[str, Path | Link]]:
    if rules is not None:
        rules = rules + _rules_in(directory)
    for path in sorted(directory.iterdir()):
        name = path.relative_to(root).as_posix()
        if path.name in (".git", "__pycache__") or rules and _is_ignored(path, rules):
            continue
        if path.is_symlink():
            target = Path(os.path.realpath(path))
            if target.is_relative_to(root):
                yield name, Link(Path(os.path.relpath(target, directory)).as_posix())
            else:
                log.warning("coterie: left out %s: the link leads out of the folder (name it in files= instead)", path)
        elif path.is_dir():
            if (path / "keys/keyring").exists():
                log.warning("coterie: left out %s: it is a node's data directory (add it to .gitignore)", path)
            elif not (path / "pyvenv.cfg").exists():  # A virtual environment cannot be moved.
                yield name, path
                yield from _walk(root, path, rules)
        elif not path.is_file():
            log.warning("coterie: left out %s: it is a socket, a pipe or a device", path)
        elif _is_key(path):
            log.warning("coterie: left out %s: it looks like a Coterie key (name it in files= to ship it anyway)", path)
        else:
            yield name, path


def pack(tree: Tree) -> IO[bytes]:
    """A temporary tar file. It has no times or owners, so that the cluster recognizes files that it already has."""
    file = tempfile.TemporaryFile()
    try:
        with tarfile.open(fileobj=file, mode="w") as archive:
            for name, source in sorted(tree.items()):
                _add(archive, tarfile.TarInfo(name), source)
    except BaseException:
        file.close()
        raise
    return file


def _add(archive: tarfile.TarFile, entry: tarfile.TarInfo, source: Path | bytes | Link) -> None:
    if isinstance(source, Link):
        entry.type, entry.linkname = tarfile.SYMTYPE, source.target
        archive.addfile(entry)
    elif isinstance(source, bytes):
        entry.size = len(source)
        archive.addfile(entry, io.BytesIO(source))
    elif source.is_dir():
        entry.type, entry.mode = tarfile.DIRTYPE, 0o755
        archive.addfile(entry)
    else:
        with source.open("rb") as file:
            status = os.fstat(file.fileno())
            entry.size, entry.mode = status.st_size, status.st_mode & 0o777
            archive.addfile(entry, file)
