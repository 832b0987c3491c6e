"""Lists the files that a job ships, by the rules of `coterie scatter --workdir` and `--file`, and packs them."""

from __future__ import annotations

import contextlib
import io
import os
import re
import tarfile
import tempfile
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from decimal import Decimal
from pathlib import Path
from typing import IO

from .._errors import log
from .._limits import SHIPPED_FILES
from ._doubts import doubt, is_strict
from ._git import listed_paths
from ._ignore_rules import IgnoreRule, parse_rules
from ._windows import file_mode, is_windows

StrPath = str | os.PathLike[str]


@dataclass(frozen=True)
class Link:
    target: str
    mtime_ns: int = field(default=0, compare=False)


@dataclass(frozen=True)
class Content:
    """A file as it was when it was read."""

    data: bytes = field(repr=False)
    mode: int = 0o644
    mtime_ns: int = field(default=0, compare=False)

    @staticmethod
    def of(path: Path) -> Content:
        with path.open("rb") as file:
            data, status = file.read(), os.fstat(file.fileno())
        return Content(data, file_mode(status.st_mode & 0o777, data), status.st_mtime_ns)


Source = Path | Content | Link
#: The source of each path in the leaves' working directory.
Tree = dict[str, Source]
#: A file's size, modification time and inode, which tell whether it has changed.
Stamp = tuple[int, int, int]


def stamp(path: StrPath) -> Stamp | None:
    with contextlib.suppress(OSError):
        status = os.stat(path)
        return status.st_size, status.st_mtime_ns, status.st_ino
    return None


def project_tree(workdir: StrPath | None, files: Iterable[StrPath], base: Path = Path()) -> Tree:
    """Lists what `workdir` and `files` ship. Relative paths in `files` start at `base`."""
    if isinstance(files, str | os.PathLike):
        raise TypeError("files must be a list of paths")
    root = None if workdir is None else Path(workdir).resolve(strict=True)
    left_out: list[Path] = []
    tree: Tree = dict(_walk(root, root, listed_paths(root) or _outer_rules(root), left_out)) if root else {}
    links = _links(tree, root, Path()) if root else []
    outward = [(path, path.relative_to(root).as_posix(), "name it in files= instead, or add it to .gitignore") for path in left_out if root]
    for path in map(Path, list(SHIPPED_FILES.within(files, "files"))):
        source = (base / path).resolve(strict=True)
        place = Path(path.name.removesuffix("..")) if path.anchor or ".." in path.parts else path
        is_linked = any(isinstance(tree.get(part.as_posix()), Link) for part in (place, *place.parents))
        if root and is_linked and source.is_relative_to(root) and (root / place).resolve() == source:
            place = source.relative_to(root)  # The shipped link leads there.
        if place.name:
            add_file(tree, place.as_posix(), source if source.is_file() or source.is_dir() else Content.of(source))
        left_out = []
        contents: Tree = dict(_walk(source, source, None, left_out)) if source.is_dir() else {}
        outward += [(link, (place / link.relative_to(source)).as_posix(), "name it in files= instead") for link in left_out]
        links += _links(contents, source, place)
        for name, item in contents.items():
            add_file(tree, (place / name).as_posix(), item)
    for link, name, remedy in outward:
        if name not in tree:
            _leave_out(link, remedy)
    _check_links(links, tree)
    if is_windows():
        _check_scripts(tree)
    return tree


def _links(contents: Tree, root: Path, place: Path) -> list[tuple[Path, str]]:
    """Lists the links of a folder whose targets exist here, each with the path that its target has in a leaf."""
    paths = [root / name for name, item in contents.items() if isinstance(item, Link)]
    return [(path, (place / path.resolve().relative_to(root)).as_posix()) for path in paths if path.exists() and path.resolve() != root]


def _check_links(links: list[tuple[Path, str]], tree: Tree) -> None:
    """A link without its target is no error: the user has excluded the target, and a command that opens the link fails."""
    for path, target in links:
        if target not in tree:
            log.warning("coterie: the link %s leads nowhere in a leaf, because %s is not shipped (name the link in files=)", path, target)


def _leave_out(link: Path, remedy: str) -> None:
    remedy = remedy if link.exists() else "nothing is there, so mend or remove the link"
    doubt(f"left out {link}: the link leads out of the folder ({remedy})")


def folder_contents(root: Path) -> Tree:
    """Lists a folder's contents by relative path, without applying ignore rules."""
    left_out: list[Path] = []
    contents: Tree = dict(_walk(root, root, None, left_out))
    for link in left_out:
        _leave_out(link, "copy it in, or name it in a file column of a sample sheet")
    _check_links(_links(contents, root, Path()), contents)
    return contents


def _is_directory(source: Source) -> bool:
    return isinstance(source, Path) and source.is_dir()


def add_file(tree: Tree, name: str, source: Source) -> None:
    """Directories of the same name are merged. Nothing else may share a name, which `pack` also checks for parents."""
    known = tree.setdefault(name, source)
    if known != source and not (_is_directory(known) and _is_directory(source)):
        raise ValueError(f"two shipped files are named {name}: rename one, or ship their folders")


_Rules = list[tuple[Path, list[IgnoreRule]]]


def _rules_in(directory: Path) -> _Rules:
    files = [file for file in (directory / ".git/info/exclude", directory / ".gitignore") if os.path.isfile(file)]
    return [(directory, list(parse_rules(file.read_text("utf-8-sig", "replace")))) for file in files]


def _outer_rules(root: Path) -> _Rules:
    """The ignore rules of the repository around `root`. None apply if they ignore `root` itself, which the user has asked to ship."""
    rules: _Rules = []
    for directory in [] if (root / ".git").exists() else root.parents:
        rules = _rules_in(directory) + rules
        if (directory / ".git").exists():
            for path in (root, *root.parents):
                if _is_ignored(path, [of_file for of_file in rules if of_file[0] in path.parents]):
                    return []
            return rules
    return []


def _is_ignored(path: Path, rules: _Rules) -> bool:
    is_directory = path.is_dir() and not path.is_symlink()
    for directory, of_file in reversed(rules):
        name = path.relative_to(directory).as_posix()
        for rule in reversed(of_file):
            if rule.matches(name, is_directory):
                return rule.ignores
    return False


def is_key(path: Path) -> bool:
    if path.name in ("cluster.key", "console.key"):
        return True
    with path.open("rb") as file:
        start = file.read(256).strip()
    is_checksum = "sha256" in path.name.lower()
    prefixes = b"CTKR\x01", b"coterie-credential-v1:", b"coterie-join-v1.", b"coterie-login-v1."
    return start.startswith(prefixes) or not is_checksum and bool(re.fullmatch(rb"[0-9a-fA-F]{64}", start))


def _selection_in(directory: Path, outer: set[Path] | _Rules | None) -> set[Path] | _Rules | None:
    """The `selection` for walking a subdirectory. A submodule or nested repository has only its own rules."""
    if outer is None or not os.path.exists(directory / ".git"):
        return outer
    listed = listed_paths(directory)
    return listed | outer if listed and isinstance(outer, set) else listed or []


def _walk(root: Path, directory: Path, selection: set[Path] | _Rules | None, left_out: list[Path]) -> Iterator[tuple[str, Path | Link]]:
    """`selection` is what git has listed, or the ignore rules of the directories above, or None for everything.

    `left_out` gets the links that lead outside. For a strict job, those that lead to a file are replaced by it instead.
    """
    if isinstance(selection, list):
        selection = selection + _rules_in(directory)
    for path in sorted(directory.iterdir()):
        name = path.relative_to(root).as_posix()
        is_ignored = path not in selection if isinstance(selection, set) else selection and _is_ignored(path, selection)
        if is_ignored or path.name in (".git", "__pycache__"):
            continue
        target = Path(os.path.realpath(path)) if path.is_symlink() else path
        if path.is_symlink() and target.is_relative_to(root):
            yield name, Link(Path(os.path.relpath(target, directory)).as_posix(), path.lstat().st_mtime_ns)
        elif path.is_symlink() and (not is_strict() or not os.path.exists(target) or target.is_dir()):
            left_out.append(path)
        elif path.is_dir():
            if (path / "keys/keyring").exists():
                log.warning("coterie: left out %s: it is a node's data directory (add it to .gitignore)", path)
            elif not (path / "pyvenv.cfg").exists():  # A virtual environment cannot be moved.
                yield name, path
                yield from _walk(root, path, _selection_in(path, selection), left_out)
        elif not path.is_file():
            log.warning("coterie: left out %s: it is a socket, a pipe or a device", path)
        elif is_key(target):
            log.warning("coterie: left out %s: it looks like a Coterie key (name it in files= to ship it anyway)", path)
        else:
            yield name, target


def pack(tree: Tree) -> IO[bytes]:
    """A temporary tar file. Unchanged files give the same bytes, so that the cluster recognizes an archive that it has."""
    for parent in {name[:end] for name in tree for end, character in enumerate(name) if character == "/"}:
        if parent in tree and not _is_directory(tree[parent]):
            raise ValueError(f"a shipped file and a shipped folder are both named {parent}: rename one")
    return write_archive(sorted(tree.items()))


def write_archive(entries: Iterable[tuple[str, Source]]) -> IO[bytes]:
    file = tempfile.TemporaryFile()
    try:
        with tarfile.open(fileobj=file, mode="w", format=tarfile.PAX_FORMAT) as archive:
            for name, source in entries:
                _add(archive, tarfile.TarInfo(name), source)
    except BaseException:
        file.close()
        raise
    file.seek(0)
    return file


def _start(file: IO[bytes]) -> bytes:
    """The first line, where the mode depends on it."""
    if not is_windows():
        return b""
    line = file.readline(256)
    file.seek(0)
    return line


def _check_scripts(tree: Tree) -> None:
    """Python reads any line ends, and its files are rarely started by their first line."""
    for name, source in tree.items():
        if isinstance(source, Path) and not name.endswith(".py") and source.is_file():
            with source.open("rb") as file:
                if (line := _start(file)).startswith(b"#!") and line.endswith(b"\r\n"):
                    remedy = "save it with LF"
                    log.warning("coterie: the script %s has the line ends of Windows, so it cannot start on a node (%s)", source, remedy)
                    return


def _add(archive: tarfile.TarFile, entry: tarfile.TarInfo, source: Source) -> None:
    def add(mode: int, mtime_ns: int, file: IO[bytes] | None = None) -> None:
        entry.mode, entry.mtime = mode & 0o777, mtime_ns // 10**9
        if mtime_ns % 10**9:
            entry.pax_headers = {"mtime": format(Decimal(f"{mtime_ns}e-9"), "f")}
        archive.addfile(entry, file)

    if isinstance(source, Link):
        entry.type, entry.linkname = tarfile.SYMTYPE, source.target
        add(0o777, source.mtime_ns)
    elif isinstance(source, Content):
        entry.size = len(source.data)
        add(source.mode, source.mtime_ns, io.BytesIO(source.data))
    elif source.is_dir():
        entry.type, status = tarfile.DIRTYPE, source.stat()
        add(0o755 if is_windows() else status.st_mode, status.st_mtime_ns)
    else:
        with source.open("rb") as file:
            status = os.fstat(file.fileno())
            entry.size = status.st_size
            add(file_mode(status.st_mode, _start(file)), status.st_mtime_ns, file)
