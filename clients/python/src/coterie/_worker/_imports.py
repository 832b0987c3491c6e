"""Makes sure that a worker imports an installed package in the client's version, or that the client learns of it."""

from __future__ import annotations

import contextlib
import os
import site
import sys
from collections.abc import Callable, Iterable, Mapping, Sequence
from importlib.machinery import ModuleSpec, PathFinder

from .._protocol import LIBRARY, SITE, Manifest, Platform


class Originals:
    """An import hook for `here`. Own modules load from their snapshot, but get a `__file__` in the shared directory, beside their data."""

    def __init__(self, paths: Mapping[str, str]) -> None:
        self._paths = {os.path.abspath(f"{LIBRARY}/{place}"): path for place, path in paths.items()}
        self._modules = {place.partition("/")[0].removesuffix(".py") for place in paths}

    def find_spec(self, name: str, path: Sequence[str] | None = None, target: object = None) -> ModuleSpec | None:
        spec = PathFinder.find_spec(name, path) if name.partition(".")[0] in self._modules else None
        if spec and spec.origin:
            spec.origin = self._paths.get(os.path.abspath(spec.origin), spec.origin)
        return spec


class Imports:
    def __init__(self, manifest: Manifest) -> None:
        self._manifest, self._offered = manifest, set(manifest.offered)
        self._root, self._site = os.getcwd() + os.sep, os.path.abspath(SITE)
        self._on_missing: Callable[[str], object] | None = None
        if os.path.isdir(self._site) and not self.blocker():
            site.addsitedir(self._site)  # For its .pth files.

    def blocker(self) -> str | None:
        """Why this node cannot run the shipped packages."""
        needed, here = self._manifest.platform, Platform.here()
        if needed and not here.runs(needed):
            return f"the client's packages are built for {needed}, and the node has {here} ({self._manifest.remedy})"
        return None

    def missing(self, modules: Iterable[str]) -> list[str]:
        """Those of the modules that the node lacks in the client's version, and that the client can ship."""
        self._offered -= {name for name in modules if name in self._offered and self._is_the_clients(name)}
        return [name for name in modules if name in self._offered]

    def watch(self, on_missing: Callable[[str], object]) -> None:
        self._on_missing = on_missing
        sys.meta_path.insert(0, self)

    def find_spec(self, name: str, path: object = None, target: object = None) -> None:
        """As an import hook, reports a missing module. The other finders do the import."""
        if self._on_missing and self.missing([name]):
            self._on_missing(name)

    def _is_the_clients(self, module: str) -> bool:
        def is_in(directories: Iterable[str], info: str) -> bool:
            return any(os.path.exists(os.path.join(directory, info)) for directory in directories)

        spec, infos = PathFinder.find_spec(module), self._manifest.infos[module]
        if spec and spec.origin:
            origin = os.path.realpath(spec.origin)
            if origin.startswith(self._root) and not origin.startswith(self._site + os.sep):
                return True  # One of the user's own modules has this name.
            directory = os.path.dirname(os.path.dirname(spec.origin) if spec.submodule_search_locations else spec.origin)
            if not any(is_in([directory], info) for info in infos):
                return False
        return all(is_in(map(str, sys.path), info) for info in infos)

    def other_versions(self, modules: Iterable[str]) -> dict[str, str]:
        """For each of the modules that the node has in another version than the client, the node's version."""
        versions = {}
        for name in modules:
            if name in self._manifest.infos and not self._is_the_clients(name):
                from importlib import metadata

                with contextlib.suppress(metadata.PackageNotFoundError):
                    versions[name] = metadata.version(self._manifest.infos[name][0].rpartition(".")[0].partition("-")[0])
        return versions

    def remedy(self, module: str) -> str:
        """How to provide a missing module. The worker words this for a durable job, which no client attends."""
        if module in self._offered:
            return f"submit the job again with packages=[{module!r}]"
        return self._manifest.remedy if module in self._manifest.infos else "pass requirements=, image= or workdir="
