"""cloudpickle, except that code keeps its file name, without which a traceback would not say where a call failed."""

from __future__ import annotations

import io
from collections import ChainMap
from collections.abc import Callable
from types import CodeType

import cloudpickle


def _make_code(constructor: Callable[..., CodeType], args: tuple[object, ...], filename: str) -> CodeType:
    return constructor(*args).replace(co_filename=filename)


def _reduce_code(code: CodeType) -> tuple[object, ...]:
    return _make_code, (*cloudpickle.Pickler.dispatch_table[CodeType](code), code.co_filename)


class _Pickler(cloudpickle.Pickler):  # type: ignore[misc]
    dispatch_table = ChainMap({CodeType: _reduce_code}, cloudpickle.Pickler.dispatch_table)


def dumps(value: object) -> bytes:
    file = io.BytesIO()
    _Pickler(file).dump(value)
    return file.getvalue()
