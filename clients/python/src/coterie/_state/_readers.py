"""Reads from a module's source which names its import uses, to tell which modules fill or read a global of another."""

from __future__ import annotations

import ast
import contextlib
import functools
import warnings
from collections.abc import Iterator, Mapping
from typing import NamedTuple

_FUNCTIONS = (ast.FunctionDef, ast.AsyncFunctionDef)


def parse(source: str | bytes) -> ast.Module:
    with contextlib.suppress(SyntaxError, ValueError, RecursionError), warnings.catch_warnings():
        warnings.simplefilter("ignore")  # The import has shown the compiler's warnings.
        return ast.parse(source)
    return ast.Module([], [])


def _words(*trees: ast.AST) -> set[str]:
    nodes = (node for tree in trees for node in ast.walk(tree))
    return {node.id if isinstance(node, ast.Name) else node.attr for node in nodes if isinstance(node, ast.Name | ast.Attribute)}


def _run_by_import(body: list[ast.stmt]) -> Iterator[ast.AST]:
    for node in body:
        if isinstance(node, ast.ClassDef):
            yield from (*node.decorator_list, *node.bases, *node.keywords, *_run_by_import(node.body))
        elif isinstance(node, _FUNCTIONS):
            yield from (*node.decorator_list, *node.args.defaults)
        elif not (isinstance(node, ast.If) and "__name__" in _words(node.test)):
            yield node


class Outline(NamedTuple):
    #: The names that the import uses, those that each function or class uses, and those from which each global is computed.
    at_import: set[str]
    definitions: dict[str, set[str]]
    assignments: dict[str, set[str]]
    #: The attributes that one function both tests and sets, such as `is_loaded`.
    flags: set[str]
    words: set[str]

    def users_of(self, names: set[str]) -> set[str]:
        """These names, and the functions and classes that use one, also indirectly."""
        while more := {name for name, used in self.definitions.items() if name not in names and not used.isdisjoint(names)}:
            names = names | more
        return names


@functools.lru_cache(maxsize=4096)
def outline(source: bytes) -> Outline:
    tree = parse(source)
    found = Outline(_words(*_run_by_import(tree.body)), {}, {}, set(), _words(tree))
    for node in tree.body:
        if isinstance(node, (ast.ClassDef, *_FUNCTIONS)):
            found.definitions[node.name] = _words(node)
        elif isinstance(node, ast.Assign | ast.AnnAssign) and node.value:
            found.assignments.update(dict.fromkeys(_words(*getattr(node, "targets", None) or [node.target]), _words(node.value)))  # type: ignore[union-attr]
    for function in (node for node in ast.walk(tree) if isinstance(node, _FUNCTIONS)):
        nodes = list(ast.walk(function))
        stored = {node.attr for node in nodes if isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Store)}
        found.flags.update(stored & _words(*(node.test for node in nodes if isinstance(node, ast.If))))
    return found


def readers_of(owner: str, name: str, sources: Mapping[str, bytes]) -> dict[str, list[str]]:
    """The other modules whose import uses a global of `owner`, each with the globals that it computes from that."""
    ways, found = outline(sources[owner]).users_of({name}), {}
    for module, source in sources.items():
        if module == owner or ways.isdisjoint(outline(source).words):
            continue
        if not (names := outline(source).users_of(ways)).isdisjoint(outline(source).at_import):
            found[module] = [target for target, used in outline(source).assignments.items() if not used.isdisjoint(names)]
    return found
