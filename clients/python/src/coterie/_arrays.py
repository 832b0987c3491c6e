"""Pickles NumPy arrays so that a write either has the effect that it has in a process pool, or fails. It never imports NumPy."""

from __future__ import annotations

import mmap
import pickle
import sys
from collections.abc import Callable, Iterator
from typing import Any

_REMEDY = (
    "workers get a read-only copy of a memory map or shared array, because their writes would not reach the client: "
    "return the values instead, or pass numpy.array(…) of it as a copy that calls may change"
)
#: Whether `_protect` has made an array read-only in this worker. Errors about read-only arrays then get `_REMEDY`.
_has_protected = False


def is_array(obj: object) -> bool:
    return issubclass(type(obj), getattr(sys.modules.get("numpy"), "ndarray", ()))


def _owners(obj: Any) -> Iterator[object]:
    """The array, and each object whose memory it uses."""
    while obj is not None:
        yield obj
        obj = obj.obj if type(obj) is memoryview else obj.base if is_array(obj) else None


def is_shared_by_fork(array: Any) -> bool:
    *_, owner = _owners(array)
    if isinstance(owner, mmap.mmap):
        return "ACCESS_COPY" not in repr(owner)  # No attribute has the access mode.
    # A `multiprocessing.RawArray` keeps its shared memory in `_wrapper`.
    return type(getattr(owner, "_wrapper", None)).__module__ == "multiprocessing.heap"


def is_shared_by_joblib(array: Any) -> bool:
    return is_shared_by_fork(array) and any(isinstance(owner, sys.modules["numpy"].memmap) for owner in _owners(array))


def _protect(make: Callable[..., Any], args: tuple[object, ...], state: object = None) -> object:
    global _has_protected
    array, _has_protected = make(*args), True
    if state is not None:
        array.__setstate__(state)
    array.flags.writeable = False
    return array


def reduce_protected(array: Any) -> tuple[Any, ...]:
    return _protect, array.__reduce_ex__(pickle.HIGHEST_PROTOCOL)[:3]


def reduce_writable(array: Any) -> Any:
    """Makes the copy of a read-only array writable, as in a process pool. Pickle's protocol 5 would keep it read-only."""
    return array.__reduce__() if type(array) is sys.modules["numpy"].ndarray and not array.flags.writeable else NotImplemented


def add_remedy(error: BaseException) -> None:
    if _has_protected and type(error) is ValueError and "read-only" in str(error):
        error.args = (f"{error} ({_REMEDY})",)
