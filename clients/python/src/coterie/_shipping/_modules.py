"""Keeps a snapshot of the user's own modules, which pickles refer to by name. Installed packages are not shipped."""

from __future__ import annotations

import contextlib
import importlib.util
import itertools
import os
import pickle
import sys
import sysconfig
import time
from collections.abc import Callable, Container, Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from importlib.machinery import ModuleSpec
from pathlib import Path

from .._errors import log
from .._files._archive import Content, Stamp, is_key, stamp
from .._files._distributions import ALWAYS_SHIPPED
from .._protocol import Change
from .._replies._outcomes import show_notes
from .._state._carried import Carried
from .._state._references import References
from .._state._settings import find_settings
from ._sources import Loaded, is_current, loaded_code

_CODE = (".py", ".so")
#: The most data that is shipped with one package.
DATA_BYTES = 32 << 20
_DATA_FILES = 10_000


@dataclass(frozen=True)
class Code:
    """A snapshot of the user's modules, which all workers of one job run."""

    #: The files or directories of each top-level module.
    places: dict[str, list[Path]] = field(default_factory=dict)
    #: The path and content of each file, by its path below a directory of `sys.path`.
    files: dict[str, tuple[Path, Content]] = field(default_factory=dict)
    #: The attributes of modules that the program had set when the snapshot was taken.
    settings: bytes = b""
    #: The program's other changes to the modules, which a worker repeats once calls reach the module.
    changes: list[Carried] = field(default_factory=list, compare=False)

    def sources(self) -> dict[str, bytes]:
        """The source of each module, by its name."""
        files = {place.removesuffix(".py"): content.data for place, (_, content) in self.files.items() if place.endswith(".py")}
        return {place.removesuffix("/__init__").replace("/", "."): data for place, data in files.items()}

    def only(self, modules: Container[str]) -> Code:
        """A copy that has only these top-level modules."""
        places = {name: paths for name, paths in self.places.items() if name in modules}
        roots = [root for paths in places.values() for root in paths]
        # All bytecode stays, because that of a single-file module is not below the module's path.
        files = {place: file for place, file in self.files.items() if place.endswith(".pyc") or any(map(file[0].is_relative_to, roots))}
        return Code(places, files, self.settings, self.changes)


def _is_private(directory: Path) -> bool:
    return directory.name == "__pycache__" or any(os.path.exists(directory / mark) for mark in ("pyvenv.cfg", "keys/keyring"))


def _package_files(path: Path, is_data: bool) -> Iterator[Path]:
    """Yields a package's code files, or with `is_data` its other files. Hidden files are left out."""
    for directory, children, names in os.walk(path):
        wanted = [child for child in children if (not child.startswith(".") if is_data else child.isidentifier())]
        children[:] = sorted(child for child in wanted if not _is_private(Path(directory, child)))
        is_importable = all(part.isidentifier() for part in Path(directory).relative_to(path).parts)
        for file in (Path(directory, name) for name in sorted(names) if not name.startswith(".")):
            if is_data != (is_importable and file.name.endswith(_CODE)) and os.path.isfile(file) and os.access(file, os.R_OK):
                yield file


def code_files(name: str, path: Path) -> Iterator[tuple[str, Path]]:
    """The code of a module or package, by its path below a directory of `sys.path`."""
    if path.is_file() and os.access(path, os.R_OK):
        yield path.name, path
    for file in _package_files(path, is_data=False):
        yield (name / file.relative_to(path)).as_posix(), file


def _data_files(name: str, path: Path) -> dict[str, Path] | None:
    """A package's data files, by their paths below `sys.path`. None if they are too many or too large."""
    files, size = {}, 0
    for file in _package_files(path, is_data=True):
        if is_key(file):
            log.warning("coterie: left out %s: it looks like a Coterie key", file)
            continue
        files[(name / file.relative_to(path)).as_posix()] = file
        size += file.stat().st_size
        if size > DATA_BYTES or len(files) > _DATA_FILES:
            return None
    return files


def _data_stamps(paths: list[Path]) -> dict[Path, Stamp | None]:
    """The stamps of the packages' data files, except logs, which the program itself keeps changing."""
    files = itertools.islice((file for path in paths for file in _package_files(path, is_data=True)), _DATA_FILES + 1)
    return {file: stamp(file) for file in files if file.suffix != ".log"}


def _is_own(path: Path) -> bool:
    is_installed = not {"site-packages", "dist-packages"}.isdisjoint(path.parts) or path.is_relative_to(sysconfig.get_path("stdlib"))
    return not is_installed and os.path.exists(path)


def _own_places(name: str, spec: ModuleSpec | None) -> list[Path]:
    """Where a top-level module comes from, if it is the user's."""
    if spec is None or spec.name != name or name in sys.stdlib_module_names or name in ALWAYS_SHIPPED:
        return []
    places = spec.submodule_search_locations or ([spec.origin] if spec.has_location and spec.origin else [])
    return [path for path in (Path(place).absolute() for place in places) if _is_own(path)]


def _main_directory() -> Path:
    main = sys.modules["__main__"]
    is_script = getattr(main, "__spec__", None) is None and hasattr(main, "__file__")
    return Path(main.__file__ or "").resolve().parent if is_script else Path.cwd()


def _beside_main(directory: Path) -> dict[str, list[Path]]:
    """The modules and packages next to the script or notebook, which a function may import when it runs."""
    if not _is_own(directory) or not os.access(directory, os.R_OK):
        return {}
    return {
        path.stem: [path]
        for path in sorted(directory.iterdir())
        if path.stem.isidentifier()
        and path.stem not in ALWAYS_SHIPPED
        and os.path.isfile(path if path.suffix == ".py" else path / "__init__.py")
    }


def _import_mark() -> tuple[int, str]:
    """A value that changes with each import."""
    while True:
        with contextlib.suppress(RuntimeError):  # Another thread imports.
            return len(sys.modules), next(reversed(sys.modules))


class OwnModules:
    def __init__(self, workdir: Path | None, has_initializer: bool, sends_settings: bool) -> None:
        self._workdir, self._has_initializer = workdir, has_initializer
        self._sends_settings = sends_settings
        self._warned: set[str] = set()
        #: Adds the values to changes, given the sources of the imported modules.
        self.carry: Callable[[list[Change], Mapping[str, bytes]], list[Carried]] = lambda *_: []
        self._code = Code()
        self._added: Carried | None = None
        self._directory = _main_directory()
        self._places = _beside_main(self._directory)
        #: The files of each top-level module, as they were on the disk when it was first seen or last reloaded.
        self._on_disk: dict[str, dict[str, tuple[Path, Content]]] = {}
        self._stamps: dict[str, dict[Path, Stamp | None]] = {}
        self._next_data_check = 0.0
        self._loaded: dict[str, Loaded] = {}
        #: The `__spec__` of each top-level module that has been examined. Another object there shows that it was reloaded.
        self._specs: dict[str, object] = {}
        self._imports: tuple[int, str] | None = None

    def __contains__(self, name: object) -> bool:
        """Whether this top-level module is one of the user's."""
        return name in self._places

    @property
    def names(self) -> list[str]:
        """The names of the user's top-level modules."""
        return list(self._places)

    def include(self, names: Iterable[str]) -> bool:
        """Adds those top-level modules that are the user's and not imported yet. Returns whether there are any."""
        count = len(self._places)
        for name in sorted(set(names) - self._places.keys() - sys.modules.keys()):
            if name.isidentifier() and (places := _own_places(name, importlib.util.find_spec(name))):
                self._places[name], self._imports = places, None
        return len(self._places) > count

    def include_folders(self, names: Iterable[str]) -> bool:
        """Like `include`, but only for folders beside the script that have code. They need no `__init__.py`."""
        folders = (self._directory / name for name in set(names) - self._places.keys() if name.isidentifier())
        return self.include(folder.name for folder in folders if os.path.isdir(folder) and any(code_files(folder.name, folder)))

    def code_paths(self) -> Iterator[Path]:
        return (path for place, (path, _) in self._code.files.items() if place.endswith(_CODE))

    def data_stamps(self) -> dict[Path, Stamp | None]:
        return {path: old for name in self._on_disk for path, old in self._stamps[name].items()}

    def add_change(self, carried: Carried) -> None:
        """Adds a change to this and later snapshots, in place of the last one that was added."""
        kept = [each for each in self._code.changes if each is not self._added]
        self._code, self._added = replace(self._code, changes=[carried, *kept]), carried

    def renew(self) -> None:
        """Makes the next snapshot another object, which gets new workers."""
        self._code, self._next_data_check = replace(self._code), 0.0

    def check_data(self) -> None:
        """Lets the next snapshot have edited data. Large packages are checked less often, to take at most a tenth of the time."""
        if (began := time.monotonic()) < self._next_data_check:
            return
        edited = [name for name in self._on_disk if _data_stamps(self._places[name]) != self._stamps[name]]
        self._next_data_check = began + 10 * (time.monotonic() - began)
        for name in edited:
            code = {place: file for place, file in self._on_disk[name].items() if place.endswith(_CODE)}
            self._on_disk[name], self._imports = self._read(name) | code, None

    def snapshot(self) -> Code:
        """The current snapshot. It stays the same object until an import or reload changes it."""
        imports = _import_mark()
        outdated = [name for name, loaded in self._loaded.items() if not is_current(loaded)]
        if imports == self._imports and not outdated:
            return self._code
        for name in outdated:
            del self._loaded[name]
            self._on_disk.pop(name.partition(".")[0], None)
        self._find_places()
        for name in self._places.keys() - self._on_disk.keys():
            self._on_disk[name] = self._read(name)
        files = {place: file for package in self._on_disk.values() for place, file in package.items()} | self._loaded_files()
        notes: list[str] = []
        if files != self._code.files or outdated or self._imports is None:
            sources = {name: loaded.source.data for name, loaded in self._loaded.items() if self._sends_settings}
            settings, changes, notes = find_settings(sources)
            if (files, settings) != (self._code.files, self._code.settings):
                carried = [*filter(None, [self._added]), *self.carry(changes, sources), *self._edits(sources, settings)]
                self._code = Code(dict(self._places), files, settings, carried)
        self._imports = imports
        show_notes([] if self._has_initializer else notes, self._warned)
        return self._code

    def _edits(self, modules: Iterable[str], settings: bytes) -> Iterator[Carried]:
        """The functions and constants that workers get in another version than this process has loaded."""
        sent = {(setting.module, setting.path[0]) for setting in pickle.loads(settings)}
        for module in sorted(modules):
            problem = f"{self._loaded[module].spec.origin} has changed since it was imported: reload the module {module}"
            for name in self._loaded[module].differences:
                if (module, name) not in sent:
                    yield Carried(Change(module, tuple(name.split(".")), problem=problem), References())

    def _find_places(self) -> None:
        for name, module in sys.modules.copy().items():
            if "." in name or name == "__main__":
                continue
            # Reading the spec from the dictionary runs no `__getattr__` of a lazy module.
            if (spec := getattr(module, "__dict__", {}).get("__spec__")) is not self._specs.get(name):
                self._specs[name] = spec
                if (places := _own_places(name, spec)) and places != self._places.get(name):
                    self._places[name] = places
                    self._on_disk.pop(name, None)

    def _read(self, name: str) -> dict[str, tuple[Path, Content]]:
        self._stamps[name] = _data_stamps(self._places[name])
        paths: dict[str, Path] = {}
        for path in reversed(self._places[name]):  # The first part of a namespace package wins.
            data = _data_files(name, path)
            if data is None and not (self._workdir and path.resolve().is_relative_to(self._workdir)):
                log.info("coterie: the package %s has too much data, so workers get only its code", name)
            paths |= dict(code_files(name, path)) | (data or {})
        files = {}
        for place, path in paths.items():
            with contextlib.suppress(FileNotFoundError):
                files[place] = path, Content.of(path)
        return files

    def _loaded_files(self) -> dict[str, tuple[Path, Content]]:
        files = {}
        for name, module in sys.modules.copy().items():
            top = name.partition(".")[0]
            names = getattr(module, "__dict__", {}) if top in self._places else {}
            if (spec := names.get("__spec__")) is None or spec.name != name or not (spec.origin or "").endswith(".py"):
                continue
            path = Path(spec.origin).absolute()
            root = next((root for root in self._places[top] if path.is_relative_to(root)), None)
            if root is None:
                continue
            place = path.name if path == root else (top / path.relative_to(root)).as_posix()
            loaded = loaded_code(spec, names)
            self._loaded[name], files[place] = loaded, (path, loaded.source)
            if loaded.bytecode:
                cache = f"__pycache__/{path.stem}.{sys.implementation.cache_tag}.pyc"
                files[(Path(place).parent / cache).as_posix()] = path.parent / cache, loaded.bytecode
        return files
