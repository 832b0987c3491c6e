"""Asks git which paths of a repository it tracks or does not ignore."""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Iterable
from pathlib import Path

from .._errors import CoterieError, log

_DEADLINE_SECONDS = 60
#: A git hook has these set for its own repository.
_REPOSITORY_VARIABLES = ("GIT_DIR", "GIT_WORK_TREE", "GIT_INDEX_FILE", "GIT_COMMON_DIR", "GIT_OBJECT_DIRECTORY", "GIT_PREFIX")


def _run(directory: Path, *words: str, names: Iterable[str] = ()) -> list[str]:
    """Runs no program that the repository's configuration names: neither a file system monitor nor a remote helper."""
    environment = {name: value for name, value in os.environ.items() if name not in _REPOSITORY_VARIABLES}
    environment = {name: value for name, value in environment.items() if not name.endswith("_PATHSPECS")}
    environment |= {"GIT_OPTIONAL_LOCKS": "0", "GIT_NO_LAZY_FETCH": "1", "GIT_ALLOW_PROTOCOL": ""}
    command, data = ["git", "-c", "core.fsmonitor=", *words], b"".join(os.fsencode(name) + b"\0" for name in names)
    try:
        done = subprocess.run(command, cwd=directory, env=environment, input=data, capture_output=True, timeout=_DEADLINE_SECONDS)
    except subprocess.TimeoutExpired:
        raise CoterieError("deadline", f"git did not list {directory} within {_DEADLINE_SECONDS} s", "name the paths in files=") from None
    if (done.returncode, words[0]) != (1, "check-ignore"):  # This exit code means that no path is ignored.
        done.check_returncode()
    return [os.fsdecode(name) for name in done.stdout.split(b"\0") if name]


def _not_ignored(root: Path, paths: list[Path]) -> list[Path]:
    names = {f"./{path.relative_to(root).as_posix()}": path for path in paths}
    ignored = set(_run(root, "check-ignore", "-z", "--stdin", names=names)) if names else set()
    return [path for name, path in names.items() if name not in ignored]


def _is_folder(path: Path) -> bool:
    return not path.is_symlink() and path.is_dir()


def _list(root: Path) -> set[Path]:
    names = [Path(name) for name in _run(root, "ls-files", "-z", "--cached", "--others", "--exclude-standard")]
    folders = {root / parent for name in names for parent in name.parents} | {root}
    paths = folders | {root / name for name in names}
    # With `core.ignorecase`, git lists a file as its index spells it, and not as the disk does.
    folded = {str(root / name).lower() for name in names}
    # Git lists no directory without files, but a command may expect one.
    parents = [folder for folder in folders if os.path.realpath(folder) == str(folder)]
    while parents:
        children = [path for parent in parents if os.access(parent, os.R_OK) and parent.is_dir() for path in parent.iterdir()]
        unlisted = [path for path in children if path not in paths and path.name != ".git"]
        found = _not_ignored(root, [path for path in unlisted if _is_folder(path) or str(path).lower() in folded])
        parents = list(filter(_is_folder, found))
        paths.update(found)
    return paths


def listed_paths(directory: Path) -> set[Path] | None:
    """The paths below a resolved directory, with a submodule or nested repository as one path.

    None without git, outside a repository, and in a directory that its repository ignores.
    """
    if not shutil.which("git") or not any(os.path.exists(place / ".git") for place in (directory, *directory.parents)):
        return None
    try:
        paths = _list(directory)
        return paths if len(paths) > 1 or (directory / ".git").exists() or _not_ignored(directory, [directory]) else None
    except subprocess.CalledProcessError as error:
        reason = error.stderr.decode("utf-8", "replace").strip().partition("\n")[0]
        log.warning("coterie: git cannot list %s, so .gitignore alone decides what is shipped: %r", directory, reason)
        return None
