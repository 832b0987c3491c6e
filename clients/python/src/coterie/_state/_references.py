"""Finds the modules and environment variables that calls refer to, without running them."""

from __future__ import annotations

import dis
import functools
import itertools
import re
import sys
import warnings
from collections.abc import Mapping
from types import CodeType, MethodType, ModuleType
from typing import Any, NamedTuple

_Names = frozenset[str]
#: These four markers are added to the modules that code refers to. This one says that it lists the subclasses of a class.
SUBCLASSES = "__subclasses__"
#: The code imports by a computed name.
ANY_MODULE = "__import__"
#: The code may read the command line.
ARGUMENTS = "__argv__"
#: The code looks up the script's globals by name.
SCRIPT_GLOBALS = "__globals__"
#: Among the variables that code refers to: it computes their names, or uses the environment as a whole.
ANY_VARIABLE = "="
#: The instructions of `environ["A"]`, of `getenv("A")` with at most a simple default, and of `"A" in environ`.
_LITERAL_LOOKUP = re.compile(
    r"(environ|getenv) constant (\w+_SUBSCR|((constant|LOAD_(?!ATTR|METHOD)\w+) )?(PRE)?CALL)|constant (LOAD_\w+ )?environ CONTAINS_OP"
)
_ARGUMENT_READERS = {"argv", "parse_args", "parse_known_args", "parse_intermixed_args", "docopt", "FLAGS"}


def _loaded_modules(code: CodeType) -> list[object]:
    """The constants and names that the code uses as keys of `sys.modules`."""
    if "modules" not in code.co_names:
        return []
    steps = (step for step in dis.get_instructions(code) if step.argval != "get")
    return [key.argval for step, key in itertools.pairwise(steps) if step.opname == "LOAD_ATTR" and step.argval == "modules"]


@functools.lru_cache(maxsize=4096)
def _looks_up_own_globals(code: CodeType) -> bool:
    calls_globals = any(step.opname == "LOAD_GLOBAL" and step.argval == "globals" for step in dis.get_instructions(code))
    return calls_globals or "__name__" in _loaded_modules(code)


def _computes_variables(code: CodeType) -> bool:
    """Whether the code uses the environment in another way than with a literal name."""
    words = []
    for step in dis.get_instructions(code):
        if step.opname == "LOAD_CONST":
            words.append("constant")
        elif step.argval in ("environ", "getenv", "expandvars") and step.opname.startswith("LOAD_"):
            words.append(step.argval)
        elif step.opname != "PUSH_NULL" and step.argval != "get":
            words.append("BINARY_SUBSCR" if step.argrepr == "[]" else step.opname)
    return bool(re.search("environ|getenv|expandvars", _LITERAL_LOOKUP.sub("", " ".join(words))))


@functools.lru_cache(maxsize=4096)
def _scan(code: CodeType) -> tuple[_Names, _Names]:
    """The top-level modules that the code imports, and the strings that it may look up in the environment."""
    modules, constants = set(), []
    for step in dis.get_instructions(code):
        if step.opname in ("LOAD_CONST", "LOAD_SMALL_INT", "LOAD_COMMON_CONSTANT"):
            constants.append(step.argval)
        elif step.opname == "IMPORT_NAME" and constants[-2:-1] == [0]:  # The level of an absolute import.
            modules.add(step.argval.partition(".")[0])
    strings = {constant for constant in code.co_consts if isinstance(constant, str)}
    if not {"import_module", "__import__"}.isdisjoint(code.co_names):
        modules |= {ANY_MODULE, *(string.partition(".")[0] for string in strings)}
    modules |= {SUBCLASSES}.intersection(code.co_names)
    if "__main__" in modules or "__main__" in _loaded_modules(code):
        modules.add(SCRIPT_GLOBALS)
    if not _ARGUMENT_READERS.isdisjoint(code.co_names):
        modules.add(ARGUMENTS)
    variables = set[str]()
    if not {"environ", "getenv", "expandvars"}.isdisjoint(code.co_names):
        variables = strings - {ANY_VARIABLE} | ({ANY_VARIABLE} if _computes_variables(code) else set())
    for inner in code.co_consts:
        if isinstance(inner, CodeType):
            modules |= _scan(inner)[0]
            variables |= _scan(inner)[1]
    return frozenset(modules), frozenset(variables)


@functools.lru_cache(maxsize=4096)
def _scan_source(source: bytes) -> tuple[_Names, _Names]:
    try:
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")  # The import shows the compiler's warnings.
            return _scan(compile(source, "", "exec", dont_inherit=True))
    except (SyntaxError, ValueError, RecursionError):
        return frozenset(), frozenset()


class Reached(NamedTuple):
    #: Top-level modules: the user's, and the others.
    own: set[str]
    others: set[str]
    variables: set[str]


class References:
    """The modules and environment variables that all calls so far refer to."""

    def __init__(self) -> None:
        self.modules: set[str] = set()
        self.variables: set[str] = set()

    def note(self, obj: Any) -> None:
        """Notes what an object in a pickle refers to. A function or class that is pickled by value is not passed, only its parts."""
        kind = type(obj)
        if kind is CodeType:
            modules, variables = _scan(obj)
            self.modules |= modules
            self.variables |= variables
            if _looks_up_own_globals(obj):
                self.modules.add(SCRIPT_GLOBALS)
        elif issubclass(kind, ModuleType):
            self.modules.add(obj.__name__)
            if obj.__name__ == "__main__":
                self.modules.add(SCRIPT_GLOBALS)
        elif kind is not MethodType and callable(obj) and hasattr(obj, "__name__"):
            module = getattr(obj, "__module__", None)
            self.modules.add(module if isinstance(module, str) else kind.__module__)

    def note_source(self, source: bytes) -> None:
        modules, variables = _scan_source(source)
        self.modules |= modules
        self.variables |= variables

    def through(self, sources: Mapping[str, bytes]) -> Reached:
        """Follows the user's own modules, whose sources are given by name."""
        own: dict[str, list[bytes]] = {}
        for name, source in sources.items():
            top = name.partition(".")[0]
            if name == top or name in sys.modules or top not in sys.modules:
                own.setdefault(top, []).append(source)
        pending, found, variables = {name.partition(".")[0] for name in self.modules.copy()}, set(), self.variables.copy()
        while pending:
            found.add(name := pending.pop())
            for modules, names in map(_scan_source, own.get(name, [])):
                pending |= modules - found
                variables |= names
        return Reached(found & own.keys(), found - own.keys(), variables)
