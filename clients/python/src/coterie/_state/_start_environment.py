"""Finds the environment with which this process was started, whatever the program has set since."""

from __future__ import annotations

import contextlib
import importlib
import os
import sys
from collections.abc import Mapping
from pathlib import Path

_AT_IMPORT = dict(os.environ)
_BLOCK_BYTES = 16 << 20
_AT_RANDOM, _AT_EXECFN = 25, 31
_CTL_KERN, _KERN_PROCARGS2 = 1, 49


def _linux_block() -> bytes:
    """The kernel puts the arguments and the environment on the stack, between some random bytes and the program's name."""
    import ctypes

    getauxval = ctypes.CDLL(None).getauxval
    getauxval.restype, getauxval.argtypes = ctypes.c_ulong, [ctypes.c_ulong]
    start, end = getauxval(_AT_RANDOM), getauxval(_AT_EXECFN)
    return ctypes.string_at(start, end - start) if start and 0 < end - start <= _BLOCK_BYTES else b""


def _darwin_block() -> bytes:
    import ctypes

    size = ctypes.c_size_t(min(os.sysconf("SC_ARG_MAX"), _BLOCK_BYTES))
    name, block = (ctypes.c_int * 3)(_CTL_KERN, _KERN_PROCARGS2, os.getpid()), ctypes.create_string_buffer(size.value)
    return block.raw[: size.value] if ctypes.CDLL(None).sysctl(name, 3, block, ctypes.byref(size), None, ctypes.c_size_t(0)) == 0 else b""


def _without_proc() -> Mapping[str, str]:
    with contextlib.suppress(ImportError, AttributeError, OSError, ValueError):
        block = _darwin_block() if sys.platform == "darwin" else _linux_block()
        # An argument may look like a variable too, but precedes the real one.
        found = {name: value for name, equals, value in (os.fsdecode(entry).partition("=") for entry in block.split(b"\0")) if equals}
        # A new process title overwrites the block. Inherited secrets must not then count as the program's own.
        if any(name in found and found[name] == _AT_IMPORT.get(name) for name in ("PATH", "HOME")):
            return found
    return _AT_IMPORT


def inherited() -> Mapping[str, str]:
    """If the system does not tell, the environment at the import of this package."""
    if os.name == "nt":  # There `os.environ` is a copy, with the names in capitals.
        return {name.upper(): value for name, value in importlib.import_module("nt").environ.items()}
    try:
        entries = [os.fsdecode(entry).partition("=") for entry in Path("/proc/self/environ").read_bytes().split(b"\0")[:-1]]
    except OSError:
        return _without_proc()
    # A new process title overwrites them.
    return {name: value for name, _, value in reversed(entries)} if all(equals for _, equals, _ in entries) else _AT_IMPORT
