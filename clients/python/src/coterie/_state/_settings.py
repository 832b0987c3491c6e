"""Finds the attributes of the user's modules that the program has set since their import, which a forked process would inherit.

Workers import the modules again. What a module computes or maintains itself, such as a path, a cache or a connection, stays theirs.
"""

from __future__ import annotations

import ast
import contextlib
import functools
import inspect
import linecache
import marshal
import os
import pickle
import sys
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping
from types import ModuleType
from typing import Any, NamedTuple

from .._attributes import is_plain
from .._pickling import dumps
from .._protocol import Change, Setting
from . import _observed
from ._carried import MOST_BYTES
from ._marks import is_installed
from ._readers import parse, readers_of

_MUTATORS = {"add", "append", "clear", "discard", "extend", "insert", "pop", "popitem", "remove", "setdefault", "sort", "update"}
_MISSING, _LAZY = object(), object()
#: A name and the attributes that follow it.
_Path = tuple[str, ...]


def _path(node: ast.AST) -> _Path:
    """The name and attributes of an expression such as `a.b[0]`, up to its first subscript. Empty if it starts otherwise."""
    names: list[str] = []
    while isinstance(node, ast.Attribute | ast.Subscript):
        names, node = [node.attr, *names] if isinstance(node, ast.Attribute) else [], node.value
    return (node.id, *names) if isinstance(node, ast.Name) else ()


def _writes(tree: ast.AST) -> Iterator[tuple[_Path, bool]]:
    """What the code changes, and whether it does so in place."""
    for node in ast.walk(tree):
        if isinstance(node, ast.Name | ast.Attribute | ast.Subscript) and not isinstance(node.ctx, ast.Load):
            if path := _path(node):
                yield path, any(isinstance(part, ast.Subscript) for part in ast.walk(node))
        elif isinstance(node, ast.Call) and isinstance(node.func, ast.Attribute) and node.func.attr in _MUTATORS:
            if path := _path(node.func.value):
                yield path, True


class _Writer(NamedTuple):
    """A function that changes globals of its module."""

    name: str
    #: The globals that it changes, and whether it changes each only in place.
    writes: dict[_Path, bool]
    #: It tests what it sets, as lazy initialization and caches do. Given the value, a worker would skip the rest of its work.
    is_lazy: bool
    returns: bool
    has_parameters: bool
    #: What it calls in statements of their own, such as `numpy.random.seed(seed)`, and so only for the effect.
    calls: list[_Path]
    runs_at_import: bool


def _names(*trees: ast.AST) -> set[str]:
    return {node.id for tree in trees for node in ast.walk(tree) if isinstance(node, ast.Name)}


def _at_import(tree: ast.Module) -> list[ast.AST]:
    """The statements and decorators that an import runs."""
    found: list[ast.AST] = []
    for node in tree.body:
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef):
            found += node.decorator_list
        elif not (isinstance(node, ast.If) and "__name__" in _names(node.test)):
            found.append(node)
    return found


def _writers(tree: ast.Module) -> Iterator[_Writer]:
    functions = [node for node in ast.walk(tree) if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)]
    called, pending = _names(*_at_import(tree)), functions
    while reached := [function for function in pending if function.name in called]:
        called, pending = called | _names(*reached), [function for function in pending if function.name not in called]
    for function in functions:
        nodes, changes = list(ast.walk(function)), list(_writes(function))
        parameters = {node.arg for node in nodes if isinstance(node, ast.arg)}
        bound = {path for path, is_in_place in changes if not is_in_place}
        local = parameters | {path[0] for path in bound if len(path) == 1}
        local -= {name for node in nodes if isinstance(node, ast.Global) for name in node.names}
        if writes := {path: path not in bound for path, _ in changes if path[0] not in local}:
            tested = _names(*(node.test for node in nodes if isinstance(node, ast.If)))
            calls = [node.value.func for node in nodes if isinstance(node, ast.Expr) and isinstance(node.value, ast.Call)]
            yield _Writer(
                function.name,
                writes,
                is_lazy=any(path[0] in tested for path in writes),
                returns=any(isinstance(node, ast.Return) and node.value for node in nodes),
                has_parameters=bool(parameters),
                calls=list(filter(None, map(_path, calls))),
                runs_at_import=function.name in called,
            )


@functools.lru_cache(maxsize=4096)
def _defaults(source: bytes) -> tuple[dict[str, object], dict[str, object], list[_Writer]]:
    """Returns the literal globals that the module never changes, those that its import leaves unchanged, and its `_Writer`s."""
    tree = parse(source)
    literals: dict[str, object] = {}
    for node in tree.body:
        if isinstance(node, ast.ImportFrom) and node.names[0].name == "*":
            literals.clear()
        elif isinstance(node, ast.Assign | ast.AnnAssign) and node.value:
            for target in node.targets if isinstance(node, ast.Assign) else [node.target]:
                pairs = [(target, node.value)]
                if isinstance(target, ast.Tuple) and isinstance(node.value, ast.Tuple) and len(target.elts) == len(node.value.elts):
                    pairs = list(zip(target.elts, node.value.elts, strict=True))
                for name, value in pairs:
                    if isinstance(name, ast.Name) and not name.id.startswith("__"):
                        with contextlib.suppress(ValueError, TypeError):
                            literals[name.id] = ast.literal_eval(value)
    writes = Counter(path[0] for path, _ in _writes(tree))
    writes.update(node.asname or node.name for node in ast.walk(tree) if isinstance(node, ast.alias))
    writes.update(node.name for node in ast.walk(tree) if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef))
    writers = list(_writers(tree))
    early = Counter(path[0] for node in _at_import(tree) for path, _ in _writes(node))
    early.update(path[0] for writer in writers if writer.runs_at_import for path in writer.writes)
    return (
        {name: value for name, value in literals.items() if writes[name] == 1},
        {name: value for name, value in literals.items() if early[name] == 1},
        writers,
    )


def _plain(value: object) -> bytes | None:
    """The serialized value, if it is plain data."""
    with contextlib.suppress(ValueError):
        return marshal.dumps(value)  # type: ignore[arg-type]
    return None


def _differs(value: object, default: object) -> bool:
    with contextlib.suppress(Exception):  # An array has no truth value.
        return type(value) is not type(default) or bool(value != default)
    return True


def _stored(names: dict[str, Any], path: _Path) -> object:
    value = names.get(path[0], _MISSING)
    for name in path[1:]:
        is_holder = issubclass(type(value), type) or is_plain(type(value)) and not issubclass(type(value), ModuleType)
        value = vars(value).get(name, _MISSING) if is_holder else _MISSING
    return value


def _written_by(writer: _Writer, names: dict[str, Any], defaults: dict[str, object]) -> Iterator[tuple[_Path, object, bool, bool]]:
    """Yields a writer's globals with their values, whether to set each in place, and whether it is new. Workers compute `_LAZY` ones."""
    folder = os.fsencode(os.path.dirname(names.get("__file__") or ""))
    for path, is_in_place in writer.writes.items():
        value, default = _stored(names, path), defaults.get(path[0], _MISSING) if len(path) == 1 else _MISSING
        if value is _MISSING or not _differs(value, default):
            continue
        data, is_new = _plain(value), default is not _MISSING
        if writer.is_lazy:
            if data is None or type(value) is bool or writer.returns and (is_in_place or not writer.has_parameters):
                yield path, _LAZY, is_in_place, is_new
        elif data is None or len(data) > MOST_BYTES or is_in_place and type(value) not in (dict, list, set):
            continue
        elif is_new or folder not in data:  # A path within the module's folder is not sent, since the worker has its own.
            yield path, value, is_in_place, is_new


def _setters(writer: _Writer, names: dict[str, Any]) -> Iterator[str]:
    """The functions of installed packages that the writer calls for their effect. Nothing tells what that was."""
    for first, *rest in writer.calls:
        value = names.get(first)
        module = value if type(value) is ModuleType else sys.modules.get(value.__module__) if inspect.isroutine(value) else None
        file, name = getattr(module, "__file__", None) or "", getattr(module, "__name__", "")
        if is_installed(file) and name.partition(".")[0] not in sys.stdlib_module_names:
            yield ".".join((first, *rest))


def _written_by_main(modules: Mapping[str, bytes]) -> Iterator[tuple[str, _Path, object, bool]]:
    """The attributes of these modules that the script or notebook has a statement to change."""
    names = vars(sys.modules["__main__"])
    for source in names.get("_ih") or ["".join(linecache.getlines(names.get("__file__") or ""))]:
        for (first, *rest), is_in_place in _writes(parse(source)):
            value, module, start = names.get(first, _MISSING), "", 0
            for index, name in enumerate(rest):
                if issubclass(type(value), ModuleType):
                    module, start = vars(value).get("__name__", ""), index
                value = inspect.getattr_static(value, name, _MISSING) if module else _MISSING
            if module in modules and value is not _MISSING and (not is_in_place or _plain(value)):
                with contextlib.suppress(Exception):  # This time with slots and properties.
                    yield module, tuple(rest[start:]), functools.reduce(getattr, rest[start:], sys.modules[module]), is_in_place


def without_arguments(settings: bytes) -> bytes:
    return pickle.dumps([setting for setting in pickle.loads(settings) if setting.module != "sys"])


class Settings(NamedTuple):
    pickled: bytes
    #: The changed globals that are not among the pickled settings.
    changes: list[Change]
    #: Warnings about functions whose globals arrive, but not their effects on installed packages.
    notes: list[str]


def find_settings(modules: Mapping[str, bytes]) -> Settings:
    """Finds the settings of these modules, whose sources are given by name."""
    found: dict[tuple[str, _Path], tuple[object, bool]] = {("sys", ("argv",)): (sys.argv, False)}
    lazy: defaultdict[str, set[_Path]] = defaultdict(set)
    notes: set[str] = set()
    for module, source in modules.items():
        names, (fixed, defaults, writers) = getattr(sys.modules.get(module), "__dict__", {}), _defaults(source)
        for writer in writers:
            for path, value, is_in_place, is_new in _written_by(writer, names, defaults):
                if value is _LAZY:
                    lazy[module].add(path)
                    continue
                found[module, path] = value, is_in_place
                if is_new and not writer.returns and (setter := next(_setters(writer, names), None)):
                    problem = f"workers get the globals that {module}.{writer.name} has set, but not the effect of its {setter}()"
                    notes.add(f"{problem}: call it in an initializer=")
        for name, default in fixed.items():
            if not _differs(value := names.get(name, default), default):
                continue
            is_in_place = type(value) is type(default) and isinstance(value, dict | list | set)
            if not is_in_place or _plain(value):  # Other modules fill a registry when they are imported.
                found[module, (name,)] = value, is_in_place
    found |= {(module, path): (value, is_in_place) for module, path, value, is_in_place in _written_by_main(modules)}
    settings = []
    for (module, path), (value, is_in_place) in found.items():
        with contextlib.suppress(Exception):  # A value that cannot be pickled is among the changes.
            settings.append(Setting(module, path, dumps(value), is_in_place))
    changes: list[Change] = []
    for module, source in sorted(modules.items()):
        # A container that other modules may fill is also among the changes, which a worker applies after importing those.
        own = (setting for setting in settings if setting.module == module)
        sent = {each.path for each in own if not (each.is_in_place and readers_of(module, each.path[0], modules))}
        changes += _observed.changes(module, _defaults(source)[1], sent, lazy[module])
    return Settings(pickle.dumps(settings), changes, sorted(notes))
