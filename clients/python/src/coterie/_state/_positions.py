"""Keeps the file names and line numbers of code out of the pickles of cached calls, so that moving a function keeps its results.

The positions travel in a file of the job, which the cache does not compare. A worker puts them back when it unpickles the code.
"""

from __future__ import annotations

import functools
import hashlib
import os
import pickle
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from types import CodeType, FunctionType, ModuleType
from typing import Any

import cloudpickle

from .._protocol import DIRECTORY

POSITIONS = f"{DIRECTORY}/positions"
_SIMPLE = (str, bytes, int, float)
#: Tells a code object from the others of a job: a digest of its instructions, and how many earlier ones have the same.
_Key = tuple[bytes, int]


class Positions:
    def __init__(self) -> None:
        #: The key of each code object by its `id`, and the object, which must stay alive for that.
        self._keys: dict[int, tuple[_Key, CodeType]] = {}
        self._counts: Counter[bytes] = Counter()
        #: The globals, attributes, modules and functions that the pickled code uses. They tell whether it may read its positions.
        self.names: set[str] = set()
        self.has_source_path: bool = False

    def reduce(self, code: CodeType) -> tuple[object, ...]:
        if id(code) not in self._keys:
            constants = [value for value in code.co_consts if type(value) in _SIMPLE]
            described = getattr(code, "co_qualname", code.co_name), code.co_code, code.co_names, constants
            digest = hashlib.sha256(ascii(described).encode()).digest()[:8]
            self._keys[id(code)] = (digest, self._counts[digest]), code
            self._counts[digest] += 1
            self.names.update(code.co_names)
            self.has_source_path |= "__file__" in code.co_names or any(map(is_source_path, constants))
        bare = code.replace(co_filename="", co_firstlineno=1, co_linetable=b"")
        return place, (*cloudpickle.Pickler.dispatch_table[CodeType](bare), *self._keys[id(code)][0])

    def note(self, obj: object) -> None:
        """Notes an object that is pickled by its name, which the code may know by another."""
        if type(obj) is FunctionType:
            self.names.update((obj.__name__, obj.__module__))
        elif type(obj) is ModuleType:
            self.names.add(obj.__name__)

    def encode(self) -> bytes:
        fields = ("co_filename", "co_firstlineno", "co_linetable")
        return pickle.dumps({key: {name: getattr(code, name) for name in fields} for key, code in self._keys.values()})


def is_source_path(value: object) -> bool:
    return type(value) is str and value.endswith(".py")


@functools.cache
def _shipped() -> dict[_Key, dict[str, Any]]:
    # A call may have changed the working directory, but this package is always among the job's files.
    root = Path(os.path.abspath(__file__)).parents[4]
    positions: dict[_Key, dict[str, Any]] = pickle.loads((root / POSITIONS).read_bytes())
    return positions


def place(constructor: Callable[..., CodeType], args: tuple[object, ...], digest: bytes, number: int) -> CodeType:
    return constructor(*args).replace(**_shipped()[digest, number])
