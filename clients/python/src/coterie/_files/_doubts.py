"""Reports a doubt, such as a file that is left out of a job: as a warning, or for a strict job as an error."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator
from contextvars import ContextVar

from .._errors import CoterieError, log

_IS_STRICT: ContextVar[Callable[[], bool]] = ContextVar("is_strict", default=lambda: False)


def doubt(text: str) -> None:
    if _IS_STRICT.get()():
        raise CoterieError("badInput", text, "if that is intended, strict=False makes this a warning")
    log.warning("coterie: %s", text)


@contextlib.contextmanager
def strictly(is_strict: Callable[[], bool]) -> Iterator[None]:
    """Within this context, `doubt` raises an error if `is_strict` returns true. That may ask the cluster, so only a doubt calls it."""
    token = _IS_STRICT.set(is_strict)
    try:
        yield
    finally:
        _IS_STRICT.reset(token)
