"""Keeps the warnings of an executor's threads for the thread that takes a result. A notebook shows them under that thread's cell."""

from __future__ import annotations

import contextlib
import os
import re
import warnings
import weakref
from collections import deque
from collections.abc import Iterator
from contextvars import ContextVar

from .._errors import JobWarning, log

_kept: ContextVar[deque[Warning] | None] = ContextVar("kept", default=None)


def _is_error(warning: Warning) -> bool:
    for action, message, category, module, line in warnings.filters:
        if isinstance(warning, category) and re.match(message or "", str(warning)) and re.match(module or "", __name__) and not line:
            return action == "error"
    return False


def warn(warning: Warning) -> None:
    """A warning that the filters turn into an error is never kept, because it has to fail the calls."""
    if (kept := _kept.get()) is None or _is_error(warning):
        warnings.warn(warning, stacklevel=1)
    else:
        kept.append(warning)


def advise(message: str) -> None:
    """Warns of slowness. That depends on timing and leaves the results right, so it is logged where a warning would be an error."""
    log.warning("coterie: %s", message) if _is_error(warning := JobWarning(message)) else warn(warning)


def _show(kept: deque[Warning], process: int) -> None:
    while kept and process == os.getpid():
        with contextlib.suppress(IndexError):  # Another thread has taken the last one.
            warning = kept.popleft()
            warnings.warn(warning, stacklevel=1)


class Notices:
    """Safe across threads. What nobody has shown appears when this object is collected, or at exit."""

    def __init__(self) -> None:
        self._kept, self._process = deque[Warning](), os.getpid()
        weakref.finalize(self, _show, self._kept, self._process)

    @contextlib.contextmanager
    def keeping(self) -> Iterator[None]:
        """Meanwhile, this thread's calls of `warn` wait for `show`."""
        token = _kept.set(self._kept)
        try:
            yield
        finally:
            _kept.reset(token)

    def show(self) -> None:
        _show(self._kept, self._process)
