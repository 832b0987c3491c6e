"""Makes the files with which a map is retried with a corrected function, from those that the job has and from this process."""

from __future__ import annotations

import contextlib
import functools
import pickle
import secrets
import sys
import tarfile
from collections.abc import Callable, Container, Iterable, Mapping
from dataclasses import replace
from importlib.machinery import BYTECODE_SUFFIXES
from io import BytesIO
from pathlib import Path, PurePosixPath
from typing import Any

from .._errors import CoterieError
from .._files._archive import Content, Link, Tree
from .._protocol import DIRECTORY, LIBRARY, SETTINGS, START, UNSHIPPED, Start, encode
from .._replies import _unshipped
from .._state._values import flatten
from .._worker._correction import CORRECTION, Corrected
from ._cache_files import DIGESTS, PARTS, RECORD, listing
from ._environment import Environment
from ._modules import Code
from ._options import WorkerOptions
from ._packages import Selection
from ._packing import PackedFunction

_AGAIN = "submit the map again"


def _client() -> str:
    release = getattr(sys.modules["coterie"], "__version__", "")
    return f"Coterie {release} and {sys.implementation.name} {sys.version_info[0]}.{sys.version_info[1]}"


def record(environment: Environment, options: WorkerOptions, code: Code, selection: Selection) -> Content:
    """The file `RECORD` of a new map, once all its calls are pickled."""
    packer, workdir = environment.packer, options.get("workdir")
    root = None if workdir is None else Path(workdir).resolve()
    folders = {path.parent.resolve() for paths in code.places.values() for path in paths}
    fields = {
        "client": _client(),
        "namespaces": packer.namespaces,
        "classes": {packer.token(kind): (kind.__module__, kind.__qualname__) for kind in packer.classes},
        "item globals": sorted(packer.item_functions),
        "variables": sorted(options.get("env") or ()),
        "ships packages": environment.packages.is_automatic,
        "packages": {each.name: each.version for each in selection.distributions},
        "interpreter": selection.interpreter is not None,
        # Workers import modules from these folders of the working directory.
        "folders": sorted(folder.relative_to(root).as_posix() for folder in folders if root and folder.is_relative_to(root)),
    }
    return Content(pickle.dumps(fields))


def unpacked(archive: bytes, empty_folder: Path) -> Tree:
    tree: Tree = {}
    with tarfile.open(fileobj=BytesIO(archive), mode="r:") as entries:
        for entry in entries:
            if entry.isdir():
                tree[entry.name] = empty_folder
            elif entry.issym():
                tree[entry.name] = Link(entry.linkname, int(entry.mtime * 10**9))
            elif file := entries.extractfile(entry):
                tree[entry.name] = Content(file.read(), entry.mode, int(entry.mtime * 10**9))
    return tree


def corrected(function: Callable[..., object], tree: Tree, project: Tree, given: Iterable[str]) -> Tree:
    """The job's `tree` with the function, its modules and its packages.

    A `project` replaces the user's files. `given` are the variables that the retry sets.
    """
    if RECORD not in tree:
        raise CoterieError("conflict", "this map is from an earlier release, so it cannot get another function", _AGAIN)
    known: dict[str, Any] = pickle.loads(_data(tree, RECORD))
    if known["client"] != _client():
        raise CoterieError("conflict", f"the calls were pickled by {known['client']}, and this process has {_client()}", _AGAIN)
    if any(name.partition("/")[0] == DIRECTORY for name in project):
        raise ValueError(f"{DIRECTORY} cannot be shipped, because the map keeps its own files there: rename or ignore it")
    start: Start = pickle.loads(_data(tree, START))
    known["variables"] = sorted({*known["variables"], *given})
    options: WorkerOptions = {"env": dict.fromkeys(known["variables"], ""), "here": start.here or False}
    environment = Environment(options, returns_files=start.returns_files, is_durable=True)
    environment.packages.is_automatic = known["ships packages"]
    environment.begin()
    correction = _pickled(function, environment, known)
    code = environment.snapshot(is_idle=False)
    selection, packages = _packages(environment, known)
    new = environment.tree(code, selection, ())

    if project:
        tree = project | {name: source for name, source in tree.items() if name.partition("/")[0] == DIRECTORY}
    tree = _with_modules(tree, code, known["folders"]) | {name: source for name, source in new.items() if name.startswith(f"{LIBRARY}/")}
    own: Start = pickle.loads(_data(new, START))
    variables = {name: value for name, value in (start.variables | own.variables).items() if name not in known["variables"]}
    own = own._replace(variables=variables, project=start.project, folders=start.folders, inodes=start.inodes)
    tree |= packages | {SETTINGS: new[SETTINGS], START: Content(encode(own._replace(originals=start.originals | own.originals)))}
    tree[UNSHIPPED] = _unshipped.names(start.project, tree)
    # The digests stand for the earlier modules. The mark makes the cache keys of this run differ from those of any other.
    mark = secrets.token_hex(16)
    tree[DIGESTS] = listing({PARTS: mark})
    if PARTS in tree:
        tree[PARTS] = Content(_data(tree, PARTS) + listing({"the function of its retry": mark}).data)
    return tree | {CORRECTION: Content(pickle.dumps(correction)), RECORD: Content(pickle.dumps(known))}


def _data(tree: Tree, name: str) -> bytes:
    source = tree[name]
    assert isinstance(source, Content)
    return source.data


def _pickled(function: Callable[..., object], environment: Environment, known: Mapping[str, Any]) -> Corrected:
    """As with `pickle`, an item gets the classes and functions that have the same names now. It keeps those that this process lacks."""
    packer = environment.packer
    packer.succeed(known["namespaces"])
    places: list[tuple[str, str]] = list(known["classes"].values())
    kinds = {place: kind for place in places if isinstance(kind := _find(*place), type)}
    functions = [each for place in known["item globals"] if callable(each := _find(*place))]
    packed = PackedFunction(packer, [function, *kinds.values(), *functions])  # type: ignore[arg-type]
    successors: dict[int, int] = {}
    for token, place in known["classes"].items():
        # A class that a function defines cannot be looked up, but the corrected function may use it.
        found = [kinds[place]] if place in kinds else [kind for kind in packer.classes if (kind.__module__, kind.__qualname__) == place]
        if not found:
            continue
        if len(found) > 1 or places.count(place) > 1:
            raise CoterieError("conflict", f"several classes are named {place[1]}, so it is unclear which one the items have", _AGAIN)
        successors[token] = packer.token(found[0])
    return Corrected(flatten(packed.definitions), flatten(packed.function), successors)


def _find(module: str, name: str) -> object:
    return functools.reduce(lambda holder, part: getattr(holder, part, None), name.split("."), sys.modules.get(module))


def _packages(environment: Environment, known: dict[str, Any]) -> tuple[Selection, Tree]:
    """The packages that the function needs, and the files of those that the job lacks. A retry cannot remove the job's own."""
    packages = environment.packages
    if packages.is_automatic:
        if known["interpreter"]:
            packages.ship_interpreter()
        packages.ship(None, is_generous=True)
    selection = packages.selection()
    for each in selection.distributions:
        if (version := known["packages"].get(each.name, each.version)) != each.version:
            raise CoterieError("conflict", f"the map has {each.name} {version}, which a retry cannot replace by {each.version}", _AGAIN)
    lacking = replace(selection, shipped=selection.shipped.difference(known["packages"]))
    known["packages"] |= {each.name: each.version for each in lacking.distributions}
    return selection, lacking.tree() if lacking.shipped else {}


def _with_modules(tree: Tree, code: Code, folders: Iterable[str]) -> Tree:
    """Removes the earlier versions of the modules, and renews their copies in the working directory, which workers prefer."""
    tree = {name: source for name, source in tree.items() if _module_of(name, LIBRARY) not in code.places}
    for folder in folders:
        present: Container[str | None] = {_module_of(name, folder) for name in tree}
        # Bytecode would hide the new source.
        stale = {name for name in tree if name.endswith(tuple(BYTECODE_SUFFIXES)) and _module_of(name, folder) in code.places}
        tree = {name: source for name, source in tree.items() if name not in stale}
        places = {str(PurePosixPath(folder, place)): content for place, (_, content) in code.files.items()}
        tree |= {name: content for name, content in places.items() if _module_of(name, folder) in present}
    return tree


def _module_of(name: str, folder: str) -> str | None:
    """The top-level module that a file would belong to, if the folder is in `sys.path`."""
    with contextlib.suppress(ValueError, StopIteration):
        parts = PurePosixPath(name).relative_to(folder).parts
        return next(part for part in parts if part != "__pycache__").partition(".")[0]
    return None
