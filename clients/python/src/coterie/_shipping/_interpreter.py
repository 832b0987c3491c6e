"""Lists the files of this process's Python, and of its conda packages, so that a node can run them from another folder."""

from __future__ import annotations

import functools
import json
import os
import shlex
import sys
import sysconfig
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path

from .._files._archive import Content, Link, Tree
from .._files._distributions import Distribution
from .._protocol import INTERPRETER, PREFIX

#: Files that are not shipped, because they are documentation, or only compilers and installers need them.
_UNUSED_FOLDERS = ("include/", "man/", "share/man/", "share/doc/", "share/info/", "lib/cmake/", "lib/pkgconfig/")
_UNUSED_ENDINGS = (".a", ".opt-1.pyc", ".opt-2.pyc")
_UNUSED_IN_LIBRARY = {"site-packages", "dist-packages", "test", "idlelib"}
_INSTALLERS = {"pip", "ld_impl_linux-64", "ld_impl_linux-aarch64"}
#: Conda has written the absolute paths of these into its programs, and the variables override them.
_CONDA_PATHS = {
    "PYTHONTZPATH": "share/zoneinfo",
    "SSL_CERT_FILE": "ssl/cacert.pem",
    "TERMINFO": "share/terminfo",
    "GDAL_DATA": "share/gdal",
    "PROJ_DATA": "share/proj",
}


@dataclass(frozen=True)
class _CondaPackage:
    depends: list[str]
    files: list[str]


@dataclass(frozen=True)
class Interpreter:
    prefix: Path
    #: These two paths are relative to the prefix.
    executable: str
    library: str

    @functools.cached_property
    def _packages(self) -> dict[str, _CondaPackage]:
        """The installed conda packages by name. Empty unless this is a conda environment."""
        records = (json.loads(path.read_bytes()) for path in sorted(self.prefix.glob("conda-meta/*.json")))
        return {each["name"]: _CondaPackage([line.split()[0] for line in each["depends"]], each["files"]) for each in records}

    @functools.cached_property
    def _owners(self) -> dict[Path, str]:
        """The conda package of each folder of metadata."""
        owners = {}
        for name, package in self._packages.items():
            for start, ending, _ in (place.partition("-info") for place in package.files):
                if ending and start.endswith((".dist", ".egg")):
                    owners[start + ending] = name
        return {self.prefix / place: name for place, name in owners.items()}

    def owns(self, distribution: Distribution) -> bool:
        """Whether conda has installed it, so that it finds its libraries only from its place below the prefix."""
        return distribution.info.resolve() in self._owners

    def paths(self, distributions: Iterable[Distribution]) -> list[Path]:
        """The files of the interpreter and of these distributions, which conda must have installed."""
        found = self._conda_paths(list(distributions)) if self._packages else self._plain_paths()
        return sorted({path for path in found if path.is_file() and not path.name.endswith(_UNUSED_ENDINGS)})

    def _plain_paths(self) -> Iterator[Path]:
        yield self.prefix / self.executable
        yield from self.prefix.glob("lib*/libpython3*.so*")
        for path in (self.prefix / self.library).iterdir():
            if path.name not in _UNUSED_IN_LIBRARY:
                yield from (path, *path.rglob("*"))

    def _conda_paths(self, distributions: list[Distribution]) -> Iterator[Path]:
        names = ["python", *(self._owners[each.info.resolve()] for each in distributions)]
        for name in names:
            names += sorted(self._packages.keys() & set(self._packages[name].depends) - {*names, *_INSTALLERS})
            yield from (self.prefix / place for place in self._packages[name].files if not place.startswith(_UNUSED_FOLDERS))
        # Conda's lists lack the bytecode that was written after the installation.
        yield from self._plain_paths()
        for each in distributions:
            yield from (each.info.parent.resolve() / place for place, _ in each.files())

    def tree(self, distributions: Iterable[Distribution]) -> Tree:
        paths, tree = set(self.paths(distributions)), Tree()
        for path in sorted(paths):
            # A link to a file that is left out becomes a copy of it.
            is_link = path.is_symlink() and path.resolve() in paths
            tree[f"{PREFIX}/{path.relative_to(self.prefix)}"] = Link(os.path.relpath(path.resolve(), path.parent)) if is_link else path
        return tree | {INTERPRETER: Content(self._starter(tree).encode(), mode=0o755)}

    def _starter(self, tree: Tree) -> str:
        lines = ["#!/bin/sh", 'prefix=$(cd "${0%/*}" && pwd) || exit']
        if self._packages:
            for name, place in _CONDA_PATHS.items():
                if any(each.startswith(f"{PREFIX}/{place}") for each in tree):
                    lines.append(f'export {name}="${{{name}:-$prefix/{place}}}"')
        else:
            # The program may name its libpython by an absolute path. These folders have no other library.
            lines.append('export LD_LIBRARY_PATH="$prefix/lib:$prefix/lib64${LD_LIBRARY_PATH:+:$LD_LIBRARY_PATH}"')
        return "\n".join([*lines, f'exec "$prefix"/{shlex.quote(self.executable)} "$@"', ""])


@functools.cache
def movable() -> Interpreter | None:
    """This interpreter, if it can be shipped. The operating system's cannot, because it is spread over the system's folders."""
    prefix = Path(sys.base_prefix).resolve()
    if sys.platform != "linux" or sys.implementation.name != "cpython" or prefix == Path("/usr") or not sys.executable:
        return None
    executable = Path(getattr(sys, "_base_executable", sys.executable)).resolve()
    library = Path(sysconfig.get_path("stdlib")).resolve()
    if not (executable.is_relative_to(prefix) and library.is_relative_to(prefix)):
        return None
    return Interpreter(prefix, str(executable.relative_to(prefix)), str(library.relative_to(prefix)))
