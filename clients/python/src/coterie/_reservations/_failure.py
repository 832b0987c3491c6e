"""What a queue stores of a worker's exception, and how long the job then waits."""

from __future__ import annotations

import signal
import traceback

#: The queue keeps the last 2 KiB, so a long message would displace the frames before it.
_PART_BYTES: int = 800
_STORED_BYTES: int = 2048
_MAX_BACKOFF_SECONDS: int = 300
_STOP_CODES: tuple[int | None, ...] = (None, 0, 128 + signal.SIGINT, 128 + signal.SIGTERM)


def is_failure(error: BaseException) -> bool:
    """Ctrl-C, a cancelled task and an orderly exit stop the worker, and are not the job's fault."""
    return error.code not in _STOP_CODES if isinstance(error, SystemExit) else isinstance(error, Exception)


def failure_of(error: BaseException) -> dict[str, str]:
    """The reason has only the type, because a message may quote the job's body, which not all who see reasons may read."""
    parts: list[bytes] = [part.encode("utf-8", "backslashreplace") for part in traceback.format_exception(error)]
    text: bytes = b"".join(part if len(part) <= _PART_BYTES else part[:_PART_BYTES] + "…\n".encode() for part in parts)
    return {"reason": f"the worker raised {type(error).__name__}", "standardError": text[-_STORED_BYTES:].decode("utf-8", "ignore")}


def default_backoff(attempts: int) -> float:
    """The seconds to wait in a queue without `backoff`. As in `coterie work`, they double with each attempt."""
    return min(1 << min(max(0, attempts - 1), 16), _MAX_BACKOFF_SECONDS)
