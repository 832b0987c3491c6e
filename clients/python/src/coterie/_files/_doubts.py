"""Reports a doubt, such as a file that is left out of a job: as a warning, or for a strict job as an error."""

from __future__ import annotations

import contextlib
import functools
from collections.abc import Callable, Iterator
from contextvars import ContextVar

from .._errors import CoterieError, log

_IS_STRICT: ContextVar[Callable[[], bool]] = ContextVar("is_strict", default=lambda: False)


def is_strict() -> bool:
    return _IS_STRICT.get()()


def doubt(text: str) -> None:
    if is_strict():
        raise CoterieError("badInput", text, "if that is intended, strict=False makes this a warning")
    log.warning("coterie: %s", text)


@contextlib.contextmanager
def strictly(ask: Callable[[], bool]) -> Iterator[None]:
    """Within this context, `is_strict` returns the answer of `ask`. That may ask the cluster, so it is called at most once."""
    token = _IS_STRICT.set(functools.cache(ask))
    try:
        yield
    finally:
        _IS_STRICT.reset(token)
