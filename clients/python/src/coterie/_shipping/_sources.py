"""Finds the code that this process has loaded for a module, although its file may have been edited since."""

from __future__ import annotations

import contextlib
import dis
import importlib.util
import itertools
import marshal
import struct
import sys
import time
import warnings
from collections import Counter, defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, replace
from importlib.machinery import ModuleSpec, SourceFileLoader
from pathlib import Path
from types import CodeType, FunctionType
from typing import Any

from .._files._archive import Content

#: The start of a bytecode file that Python uses whatever its source file holds (PEP 552).
_UNCHECKED = importlib.util.MAGIC_NUMBER + struct.pack("<I8x", 1)
_IMPORTED_AT_NS = time.time_ns()


@dataclass(frozen=True)
class Loaded:
    spec: ModuleSpec
    source: Content
    #: A bytecode file, if the source that was loaded is gone.
    bytecode: Content | None
    #: The names that workers will have in another version, if neither the loaded source nor its bytecode was found.
    differences: list[str]
    code: CodeType | None
    #: The module's functions and the identities of its globals, which change when it is patched.
    mark: object


_loaded: dict[str, Loaded] = {}


def may_be_patched() -> bool:
    """IPython's `%autoreload` replaces functions and globals without reloading their module."""
    return "IPython.extensions.autoreload" in sys.modules


def is_current(loaded: Loaded) -> bool:
    names = getattr(sys.modules.get(loaded.spec.name), "__dict__", {})
    if names.get("__spec__") is not loaded.spec:
        return False
    if not may_be_patched():
        return True
    try:
        is_edited = Path(loaded.spec.origin or "").stat().st_mtime_ns != loaded.source.mtime_ns or loaded.bytecode is not None
    except OSError:
        return True
    return not is_edited or _mark(names) == loaded.mark


def _mark(names: dict[str, Any]) -> object:
    return _functions(names), [id(value) for value in list(names.values())]


def loaded_code(spec: ModuleSpec, names: dict[str, Any]) -> Loaded:
    """The code that this process has loaded for a module. It is cached until a reload or patch, so later edits do not matter."""
    known = _loaded.get(spec.name)
    if known is None or not is_current(known):
        known = _loaded[spec.name] = _find(spec, names, known if known and known.spec is spec else None)
    return known


def _find(spec: ModuleSpec, names: dict[str, Any], before_patch: Loaded | None) -> Loaded:
    path, functions = Path(spec.origin or ""), _functions(names)
    try:
        source = Content.of(path)
    except OSError:
        source = Content(b"")
    on_disk = Loaded(spec, source, None, [], None, _mark(names))
    # Another loader, such as pytest's, changes the code that it loads.
    if type(spec.loader) is not SourceFileLoader:
        return on_disk
    cache, cached = _cached(spec)
    is_valid = cache.data[4:16] == struct.pack("<3I", 0, source.mtime_ns // 10**9 & 0xFFFFFFFF, len(source.data) & 0xFFFFFFFF)
    compiled = cached if cached and is_valid and cache.mtime_ns > source.mtime_ns else _compiled(source, path)
    # Of the candidates that fit the loaded functions equally well, the first is taken.
    candidates = [replace(on_disk, code=compiled)]
    if before_patch:
        candidates.append(replace(before_patch, mark=on_disk.mark))
    elif cached not in (None, compiled):
        # An import renews the cache, so one that differs from the source is from before an edit.
        is_likely = is_valid or not (sys.dont_write_bytecode or may_be_patched())
        candidates.insert(0 if is_likely else 1, replace(on_disk, code=cached, bytecode=Content(_UNCHECKED + cache.data[16:])))
    # A program may set a constant itself, so one that differs counts only if there has been an edit.
    constants = names if len(candidates) > 1 or source.mtime_ns > _IMPORTED_AT_NS else {}
    differences, best = min(((_differences(each.code, functions, constants), each) for each in candidates), key=lambda pair: len(pair[0]))
    return replace(best, differences=differences)


def _cached(spec: ModuleSpec) -> tuple[Content, CodeType | None]:
    with contextlib.suppress(OSError, ValueError, EOFError, TypeError):
        cache = Content.of(Path(spec.cached or ""))
        if cache.data.startswith(importlib.util.MAGIC_NUMBER) and isinstance(code := marshal.loads(cache.data[16:]), CodeType):
            return cache, code
    return Content(b""), None


def _compiled(source: Content, path: Path) -> CodeType | None:
    with contextlib.suppress(SyntaxError, ValueError), warnings.catch_warnings():
        warnings.simplefilter("ignore")  # The import has shown the compiler's warnings.
        return compile(source.data, path, "exec", dont_inherit=True) if source.mtime_ns or source.data else None
    return None


def _functions(names: dict[str, Any]) -> dict[str, CodeType]:
    """The functions and methods that a module has defined, by their qualified names."""
    found, seen, pending = {}, set(), list(names.values())
    while pending:
        value = pending.pop()
        if id(value) in seen:
            continue
        seen.add(id(value))
        kind = type(value)  # Unlike isinstance, this runs no code of a proxy.
        if kind is FunctionType:
            pending.append(vars(value).get("__wrapped__"))
            if value.__globals__ is names and value.__qualname__.rpartition(".")[2] == value.__code__.co_name != "<lambda>":
                found[value.__qualname__] = value.__code__
        elif kind in (staticmethod, classmethod, property):
            pending.append(value.fget if kind is property else value.__func__)
        elif issubclass(kind, type) and vars(value).get("__module__") == names.get("__name__"):
            pending += vars(value).values()
    return found


def _nested(code: CodeType, prefix: str = "") -> Iterator[tuple[str, CodeType]]:
    for inner in code.co_consts:
        if isinstance(inner, CodeType):
            yield prefix + inner.co_name, inner
            yield from _nested(inner, f"{prefix}{inner.co_name}.")


def _behavior(code: CodeType) -> object:
    """What a code object does, without its line numbers."""
    return code.co_code, code.co_names, [_behavior(value) if isinstance(value, CodeType) else value for value in code.co_consts]


def _constants(code: CodeType) -> dict[str, object]:
    """The globals that are assigned a literal, and nothing else."""
    if ("*",) in code.co_consts:
        return {}
    steps = list(dis.get_instructions(code))
    inner = [step for _, function in _nested(code) for step in dis.get_instructions(function) if step.opname == "STORE_GLOBAL"]
    stores = Counter(step.argval for step in steps + inner if step.opname in ("STORE_NAME", "STORE_GLOBAL"))
    return {
        store.argval: load.argval
        for load, store in itertools.pairwise(steps)
        if load.opname in ("LOAD_CONST", "LOAD_SMALL_INT") and store.opname == "STORE_NAME" and not store.is_jump_target
        if stores[store.argval] == 1 and not store.argval.startswith("__")
    }


def _differences(code: CodeType | None, functions: dict[str, CodeType], names: dict[str, Any]) -> list[str]:
    """The names that `code` would define differently."""
    if code is None:
        return ["", *functions, *names]
    versions = defaultdict(list)
    for name, inner in _nested(code):
        versions[name].append(inner)
    found = [
        name
        for name, ours in functions.items()
        if name in versions and ours not in versions[name] and _behavior(ours) not in map(_behavior, versions[name])
    ]
    constants = _constants(code) if names else {}
    return found + [name for name, value in constants.items() if type(names.get(name)) is type(value) and names.get(name) != value]
