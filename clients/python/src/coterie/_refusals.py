"""In a worker: fails a call that needs something of the client which cannot be sent, even if the call catches the exception."""

from __future__ import annotations

_pending: list[RuntimeError] = []


def refusal(message: str) -> RuntimeError:
    """An exception to raise now. `check` raises it again, because a handler's fallback would not give the result of a pool."""
    _pending.append(error := RuntimeError(message))
    return error


def check() -> None:
    if _pending:
        error = _pending[0]
        _pending.clear()
        raise error


def forget() -> None:
    _pending.clear()
