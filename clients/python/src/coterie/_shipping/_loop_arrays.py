"""Recognises the large arrays of one joblib loop by their identity, as loky does, so that each is read and hashed only once."""

from __future__ import annotations

import contextlib
import pickle
import sys
import weakref
from typing import Any, NamedTuple

from .._arrays import is_shared_by_joblib
from .._state._values import Value, Writer


class _Known(NamedTuple):
    array: weakref.ref[Any]
    #: NumPy's function that makes the array from its memory, and that function's other arguments.
    make: object
    layout: tuple[object, ...]
    memory: Value


class LoopArrays:
    """The `Sharing` of a loop. Safe across threads."""

    def __init__(self, least_bytes: int | None) -> None:
        """Only an array of more than `least_bytes`, which is joblib's `max_nbytes`, is recognised. With None, none is."""
        self._least_bytes = least_bytes
        self._known: dict[int, _Known] = {}

    def __call__(self, array: Any) -> bool:
        return is_shared_by_joblib(array)

    def reduce(self, array: Any, file: Writer) -> tuple[object, ...] | None:
        """How a pickler that writes to `file` reduces the array. None if it has to look at the array each time."""
        if (known := self._known.get(key := id(array))) is None or known.array() is not array:
            is_large = self._least_bytes is not None and array.nbytes > self._least_bytes
            # loky's workers open the file of a memory map, and so see later changes.
            if not is_large or type(array) is not sys.modules["numpy"].ndarray or array.dtype.hasobject or self(array):
                return None
            is_plain = array.flags.forc and array.flags.writeable
            make, (memory, *layout), *_ = (array if is_plain else array.copy("A")).__reduce_ex__(pickle.HIGHEST_PROTOCOL)
            if type(memory) is not pickle.PickleBuffer:
                return None
            arrays = self._known

            def forget(_: object) -> None:
                with contextlib.suppress(KeyError):
                    del arrays[key]

            known = arrays[key] = _Known(weakref.ref(array, forget), make, tuple(layout), file.store.add(memory.raw()))
        return known.make, (file.stand_in(known.memory), *known.layout)

    def clear(self) -> None:
        self._known.clear()
