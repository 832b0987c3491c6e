"""Reads what is installed in this process's `site-packages`: files, dependencies, and what compiled code needs of a node."""

from __future__ import annotations

import contextlib
import csv
import functools
import json
import os
import re
import sys
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from importlib.util import cache_from_source
from pathlib import Path
from types import FunctionType, ModuleType
from urllib.parse import unquote, urlsplit

from .._protocol import Platform

#: Every job ships these modules, so they count neither as part of a distribution nor as the user's.
ALWAYS_SHIPPED = {"coterie", "cloudpickle"}
_COMPILED = re.compile(r"\.(so(\.\d+)*|pyd|dylib|dll)$")
_REQUIREMENT = re.compile(r"\s*(?P<name>[\w.-]+)\s*(\[(?P<extras>[^\]]*)\])?")
_EXTRA = re.compile(r"""\bextra\s*==\s*["']([^"']+)""")
_OTHER_SYSTEM = re.compile(r"""(sys_platform|platform_system|os_name)\s*==\s*["'](win32|Windows|nt|darwin|Darwin)["']""")
_OLD_TAGS = {"manylinux1": (2, 5), "manylinux2010": (2, 12), "manylinux2014": (2, 17)}


def normalized(name: str) -> str:
    return re.sub(r"[-_.]+", "-", name.strip()).lower()


def _text(path: Path) -> str:
    try:
        return path.read_text("utf-8", "surrogateescape")
    except OSError:
        return ""


@dataclass(frozen=True)
class Distribution:
    #: The distribution's `.dist-info` or `.egg-info`.
    info: Path
    name: str
    version: str
    #: The top-level modules that it has, or has a part of.
    modules: tuple[str, ...]

    @property
    def pin(self) -> str:
        return f"{self.name}=={self.version}"

    @functools.cached_property
    def project(self) -> Path | None:
        """The folder of its source, if it is installed as editable."""
        with contextlib.suppress(ValueError, LookupError, TypeError):
            origin = json.loads(_text(self.info / "direct_url.json"))
            if origin["dir_info"]["editable"]:
                return Path(unquote(urlsplit(origin["url"]).path)).resolve()
        return None

    @functools.cached_property
    def _places(self) -> list[str]:
        """The paths of its files, relative to `site-packages`. Scripts and other files outside of it are left out."""
        site = self.info.parent
        if rows := _text(self.info / "RECORD").splitlines():
            places = [row[0] for row in csv.reader(rows) if row]
        else:
            tops = [self.info, *(path for name in self.modules for pattern in (name, f"{name}.*") for path in site.glob(pattern))]
            places = [path.relative_to(site).as_posix() for top in tops for path in (top, *top.rglob("*"))]
        return [place for place in places if not (os.path.isabs(place) or {"..", "__pycache__"} & set(place.split("/")))]

    def files(self) -> Iterator[tuple[str, Path]]:
        """Yields each file with its relative path. Bytecode is included, which saves each worker seconds."""
        for place in self._places:
            has_bytecode = place.endswith(".py") and "/tests/" not in place and not sys.pycache_prefix
            for name in (place, cache_from_source(place, optimization="")) if has_bytecode else (place,):
                if os.path.isfile(path := self.info.parent / name):
                    yield Path(name).as_posix(), path

    def stamps(self) -> Iterator[tuple[str, int, int, int]]:
        """Yields each file's size and times, which reveal an edit. Bytecode is left out, because Python adds it at any time."""
        site = os.fspath(self.info.parent)
        for place in self._places:
            try:
                status = os.stat(path := f"{site}/{place}")
            except OSError:
                continue
            yield path, status.st_size, status.st_mtime_ns, status.st_ctime_ns

    @functools.cached_property
    def size(self) -> int:
        return sum(path.stat().st_size for _, path in self.files())

    @functools.cached_property
    def platform(self) -> Platform | None:
        """What a node needs to run it. None if it is pure Python."""
        tags = re.findall(r"^Tag: .*-(.+?)\s*$", _text(self.info / "WHEEL"), re.MULTILINE)
        if set(tags) <= {"any"} and not any(map(_COMPILED.search, self._places)):
            return None
        versions = [(int(major), int(minor)) for major, minor in re.findall(r"manylinux_(\d+)_(\d+)", " ".join(tags))]
        versions += [version for name, version in _OLD_TAGS.items() if f"{name}_" in " ".join(tags)]
        return Platform.here()._replace(glibc=min(versions)) if versions else Platform.here()

    def blocker(self, node: Platform | None) -> str | None:
        """Why it cannot be shipped to that node, or to any."""
        if self.platform is None:
            return None
        if not (self.info / "RECORD").exists() or _text(self.info / "INSTALLER").strip() in ("conda", "debian", "rpm"):
            return f"{self.name} is not from a wheel, so it needs libraries of this machine"
        if sys.platform != "linux" or node and not node.runs(self.platform):
            return f"{self.name} is built for {self.platform}, and the node has {node or 'Linux'}"
        return None

    def requirements(self, extra: str) -> Iterator[tuple[str, str]]:
        """Yields the name and extra of each dependency, except those for Windows or macOS, which a node could not install.

        Other markers are ignored: what does not apply is rarely installed.
        """
        from importlib import metadata

        for line in metadata.PathDistribution(self.info).requires or []:
            if sys.platform != "linux" and all(map(_OTHER_SYSTEM.search, re.split(r"\sor\s", line))):
                continue
            match = _REQUIREMENT.match(line)
            if match and extra in (list(map(normalized, _EXTRA.findall(line))) or [""]):
                yield from ((normalized(match["name"]), normalized(name)) for name in ["", *(match["extras"] or "").split(",")])


def _read(info: Path) -> Distribution:
    name, version, *_ = *info.stem.split("-"), ""
    if not version and (match := re.search(r"^Version: (\S+)", _text(info / "PKG-INFO"), re.MULTILINE)):
        version = match[1]
    if record := _text(info / "RECORD"):
        modules = set(re.findall(r"^(\w+)(?:/|\.py,|(?:\.[\w-]+)?\.(?:so|pyd),)", record, re.MULTILINE))
    else:
        modules = set(_text(info / "top_level.txt").split() or [name])
    modules -= {"__pycache__", *ALWAYS_SHIPPED, *sys.stdlib_module_names}
    return Distribution(info, normalized(name), version, tuple(sorted(filter(str.isidentifier, modules))))


@dataclass(frozen=True)
class Installed:
    by_name: dict[str, Distribution] = field(default_factory=dict)
    by_module: dict[str, list[Distribution]] = field(default_factory=dict, compare=False)

    def editable_metadata(self, modules: list[Path]) -> Iterator[tuple[str, Path]]:
        """What `importlib.metadata` reads of the editable projects that have these modules, by its path below `sys.path`."""
        for each in self.by_name.values():
            if each.project and any(path.resolve().is_relative_to(each.project) for path in modules):
                files = each.info / "METADATA", each.info / "entry_points.txt"
                yield from ((f"{each.info.name}/{file.name}", file) for file in files if file.is_file())

    def closure(self, modules: Iterable[str]) -> list[Distribution]:
        """The distributions of the modules, what they require, and the optional ones that they use in this process."""
        loaded: dict[str, list[object]] = {}
        for name, module in sys.modules.copy().items():
            loaded.setdefault(name.partition(".")[0], []).append(module)
        pending = [(each.name, "") for name in modules for each in self.by_module.get(name, [])]
        seen = set(pending)
        for name, extra in pending:
            distribution = self.by_name[name]
            used = set() if extra else {top for own in distribution.modules for module in loaded.get(own, []) for top in _uses(module)}
            optional = [(each.name, "") for top in sorted(used) for each in self.by_module.get(top, [])]
            for need in (*distribution.requirements(extra), *optional):
                if need not in seen and need[0] in self.by_name and need[0] != "coterie-client":
                    seen.add(need)
                    pending.append(need)
        return [self.by_name[name] for name in dict.fromkeys(name for name, _ in pending)]


def _uses(module: object) -> Iterator[str]:
    """The top-level modules from which a module has imported something. Runs no code of lazy modules and proxies."""
    if issubclass(type(module), ModuleType):
        for value in list(object.__getattribute__(module, "__dict__").values()):
            kind, name = type(value), None
            if issubclass(kind, ModuleType):
                name = object.__getattribute__(value, "__dict__").get("__name__")
            elif kind is FunctionType or kind is type:
                name = getattr(value, "__module__", None)
            if isinstance(name, str):
                yield name.partition(".")[0]


@functools.lru_cache(maxsize=1)
def _scan(sites: tuple[tuple[str, int], ...]) -> Installed:
    found = Installed()
    for site, _ in sites:
        for info in sorted(Path(site).absolute().glob("*.*-info")):
            if (distribution := _read(info)).name not in found.by_name:
                found.by_name[distribution.name] = distribution
                for module in distribution.modules:
                    found.by_module.setdefault(module, []).append(distribution)
    return found


def installed() -> Installed:
    """The installed distributions. The result is cached until a `site-packages` folder changes."""
    sites = []
    for place in sys.path:
        if isinstance(place, str) and place.rstrip("/").endswith(("site-packages", "dist-packages")):
            with contextlib.suppress(OSError):
                sites.append((place, os.stat(place).st_mtime_ns))
    return _scan(tuple(sites))
