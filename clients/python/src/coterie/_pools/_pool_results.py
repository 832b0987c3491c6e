"""Makes the result objects of `multiprocessing.Pool` show the pool's warnings to the thread that waits for them."""

from __future__ import annotations

from multiprocessing import pool
from typing import Any

from .._replies._notices import Notices


class ApplyResult(pool.ApplyResult[Any]):
    _notices: Notices

    def wait(self, timeout: float | None = None) -> None:
        super().wait(timeout)
        self._notices.show()


class MapResult(ApplyResult, pool.MapResult[Any]):
    pass


class IMapIterator(pool.IMapIterator):  # type: ignore[type-arg]
    _notices: Notices

    def next(self, timeout: float | None = None) -> Any:
        try:
            return super().next(timeout)
        finally:
            self._notices.show()

    __next__ = next


class IMapUnorderedIterator(IMapIterator, pool.IMapUnorderedIterator):  # type: ignore[type-arg]
    pass


_SUBCLASSES = {kind.__bases__[-1]: kind for kind in (ApplyResult, MapResult, IMapIterator, IMapUnorderedIterator)}


class PoolResults(dict[int, Any]):
    """The pool's unfinished results. The base class offers no other hook than that each new one enters itself here."""

    def __init__(self, notices: Notices) -> None:
        self._notices = notices

    def __setitem__(self, job: int, result: Any) -> None:
        result.__class__, result._notices = _SUBCLASSES.get(type(result), type(result)), self._notices
        super().__setitem__(job, result)
