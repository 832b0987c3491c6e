"""The files that tell the result cache how to compare the Python jobs. `DeclaredDigests.swift` describes their format.

One lists the digests that stand for files with comments and line numbers. The other lets a node say what has caused a miss.
"""

from __future__ import annotations

import ast
import contextlib
import functools
import hashlib
import pickle
import warnings
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from types import FunctionType
from typing import NamedTuple

from .._files._archive import Content, Tree
from .._jobs._titles import function_name
from .._pickling import CACHED, is_importable
from .._protocol import DIRECTORY, INITIALIZER, ITEM_INDEX, ITEM_VALUES, LIBRARY, START, UNSHIPPED, Start
from .._state._positions import POSITIONS, is_source_path
from ._modules import Code
from ._packages import Selection
from ._packing import Packer

DIGESTS = f"{DIRECTORY}/digests"
PARTS = f"{DIRECTORY}/parts"
#: What a retry with another function must know about the submission. No worker reads it.
RECORD = f"{DIRECTORY}/submission"
#: Code that uses one of these attributes, functions or modules can see line numbers or comments, so those count for it.
_POSITION_READERS = frozenset(
    "traceback linecache lineno f_lineno tb_lineno co_filename co_firstlineno co_lines co_linetable co_lnotab co_positions"
    " getsource getsourcelines getsourcefile getfile getcomments findsource getframeinfo getouterframes getinnerframes"
    " get_source __firstlineno__".split()
)
#: What leads from a module's `__file__` to something other than its text.
_FOLDER_FINDERS = frozenset(("dirname", "basename", "parent", "parents", "with_name", "name", "stem"))
#: A description such as "the function score", and something that changes with it.
_Part = tuple[str, object]


class _Module(NamedTuple):
    #: Covers all but comments and layout.
    digest: str
    #: The kind, name and syntax tree of each top-level statement. The name is empty if it defines nothing.
    statements: list[tuple[str, str, str]]
    reads_positions: bool
    has_source_path: bool


def cache_files(function: object, used: Mapping[str, object], packer: Packer, code: Code, selection: Selection, tree: Tree) -> Tree:
    """The further files of a cached job, once all its calls are pickled. `used` are the globals that the function uses."""
    positions = packer.positions.encode()
    sources = {place: content.data for place, (_, content) in code.files.items() if place.endswith(".py")}
    modules = {place: module for place, source in sources.items() if (module := _read_module(source))}
    digests, parts = {PARTS: "-", RECORD: "-", UNSHIPPED: "-"}, [*_settings(code, tree), *_shipped(selection), *_statements(modules)]
    digests |= {ITEM_VALUES: "-", ITEM_INDEX: "-"}  # Each shard has the digests of the values that it uses.
    if _reads_positions(packer.positions.names) or any(module.reads_positions for module in modules.values()):
        parts.append(("the line numbers or comments, which the calls can read", (positions, sorted(sources.items()))))
    elif packer.positions.has_source_path or any(module.has_source_path for module in modules.values()):
        digests[POSITIONS] = "-"
        parts += [(f"the text of {place}, which the calls may read", source) for place, source in sources.items()]
    else:
        digests |= {POSITIONS: "-"} | {f"{LIBRARY}/{place}": module.digest for place, module in modules.items()}
    grouped: defaultdict[str, list[object]] = defaultdict(list)
    for text, value in [*parts, *_definitions(function, used, packer)]:
        grouped[text].append(value)
    described = {text: _digest(values)[:16] for text, values in grouped.items()}
    return {POSITIONS: Content(positions), DIGESTS: listing(digests), PARTS: listing(described)}


def listing(digests: Mapping[str, str]) -> Content:
    """A name with a line break would read as two, so it is left out. Its file then counts as a whole."""
    lines = (f"{digest} {text}\n" for text, digest in sorted(digests.items()) if text.isprintable())
    return Content("".join(lines).encode())


def _reads_positions(names: set[str]) -> bool:
    """NumPy also has a `stack` and a `trace`."""
    return not _POSITION_READERS.isdisjoint(names) or "inspect" in names and not names.isdisjoint(("stack", "trace"))


def _digest(value: object) -> str:
    return hashlib.sha256(ascii(value).encode()).hexdigest()


@functools.lru_cache(maxsize=4096)
def _read_module(source: bytes) -> _Module | None:
    """None if the source cannot be parsed. Type comments count, because TorchScript reads them."""
    with contextlib.suppress(SyntaxError, ValueError, RecursionError), warnings.catch_warnings():
        warnings.simplefilter("ignore")  # The import has shown the compiler's warnings.
        tree = ast.parse(source, type_comments=True)
        statements = [(*_defined_by(node), _digest(ast.dump(node))) for node in tree.body]
        names = {name for node in ast.walk(tree) for name in _names(node)}
        return _Module(_digest(statements), statements, _reads_positions(names), _has_source_path(tree))
    return None


def _defined_by(node: ast.stmt) -> tuple[str, str]:
    if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef):
        return "class" if isinstance(node, ast.ClassDef) else "function", node.name
    target = node.targets[0] if isinstance(node, ast.Assign) else getattr(node, "target", None)
    return ("global", target.id) if isinstance(target, ast.Name) and not isinstance(node, ast.For) else ("module", "")


def _names(node: ast.AST) -> Iterable[str]:
    if isinstance(node, ast.Attribute):
        return [node.attr]
    if isinstance(node, ast.ImportFrom):
        return [node.module or ""]
    return [node.name] if isinstance(node, ast.alias) else []


def _has_source_path(node: ast.AST) -> bool:
    """Whether the code has the path of a module for more than finding its folder."""
    callee = node.func if isinstance(node, ast.Call) else node
    name = getattr(callee, "attr", getattr(callee, "id", None))
    if name in _FOLDER_FINDERS and not isinstance(node, ast.Name):
        return any(is_source_path(part.value) for part in ast.walk(node) if isinstance(part, ast.Constant))
    is_path = name == "__file__" or isinstance(node, ast.Constant) and is_source_path(node.value)
    return is_path or any(map(_has_source_path, ast.iter_child_nodes(node)))


def _statements(modules: Mapping[str, _Module]) -> Iterator[_Part]:
    for place, module in modules.items():
        prefix = place.removesuffix(".py").removesuffix("/__init__").replace("/", ".")
        for kind, name, digest in module.statements:
            yield f"the {kind} {prefix}.{name}".removesuffix("."), digest


def _settings(code: Code, tree: Tree) -> Iterator[_Part]:
    files = {name: source.data for name in (START, INITIALIZER) if isinstance(source := tree.get(name), Content)}
    if INITIALIZER in files:
        yield "the initializer", hashlib.sha256(files[INITIALIZER]).digest()
    for setting in pickle.loads(code.settings) if code.settings else ():
        yield f"the global {'.'.join((setting.module, *setting.path))}", hashlib.sha256(setting.value).digest()
    start: Start = pickle.loads(files[START])
    yield from ((f"the variable {name}", value) for name, value in start.variables.items())
    yield from ((f"the package {info.partition('-')[0]}", info) for infos in start.manifest.infos.values() for info in infos)
    yield from ((f"the global {change.name}", hashlib.sha256(pickle.dumps(change.value)).digest()) for change in start.changes)
    yield "NumPy's error settings", start.numpy_errors
    yield from ((f"the inherited variable {name}", name) for name in start.reach.variables)
    yield "the decimal context", start.decimal_contexts
    yield "the names of the script's globals", start.reach.script_globals
    yield "the log levels", (start.log_levels, start.loggers)
    yield "the warning filters", start.warning_filters
    yield "the client's directory", (start.folders, start.project)


def _shipped(selection: Selection) -> Iterator[_Part]:
    yield from ((f"the shipped package {each.name}", True) for each in selection.distributions)
    if selection.interpreter:
        yield "the shipped Python", True


def _definitions(function: object, used: Mapping[str, object], packer: Packer) -> Iterator[_Part]:
    """Each part refers to the other functions and classes by name, so an edit changes only its own."""
    named = {name: value for name, value in used.items() if not isinstance(value, type) or is_importable(value)}
    for name, value in named.items():
        yield f"the {'function' if type(value) in (FunctionType, CACHED) else 'global'} {name}", _contents(value, packer)
    for kind in packer.classes:
        members = sorted((name, value) for name, value in vars(kind).items() if name not in ("__firstlineno__", "__slotnames__"))
        yield f"the class {kind.__qualname__}", [_pickled(member, packer) for member in (kind.__bases__, *members)]
    if not any(value is function for value in named.values()):
        text = "the function" if type(function) is FunctionType else "the values that are bound to"
        yield f"{text} {function_name(function)}", _contents(function, packer)


def _contents(value: object, packer: Packer) -> object:
    value = getattr(value, "__wrapped__", value) if type(value) is CACHED else value
    if type(value) is not FunctionType or is_importable(value):
        return _pickled(value, packer)
    parts = value.__code__, value.__defaults__, value.__kwdefaults__, vars(value), *(value.__closure__ or ())
    return [_pickled(part, packer) for part in parts]


def _pickled(value: object, packer: Packer) -> bytes | None:
    with contextlib.suppress(Exception):  # Only the explanation of a miss depends on it.
        return hashlib.sha256(pickle.dumps(packer.without_definitions(value))).digest()
    return None
