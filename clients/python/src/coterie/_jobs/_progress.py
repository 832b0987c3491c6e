"""The progress bar of a durable map."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from ._waits import WaitLog

_REFRESH_SECONDS = 0.25


def load_tqdm() -> Any:
    try:
        from tqdm.auto import tqdm
    except ImportError:
        raise ImportError("progress=True needs tqdm: pip install tqdm") from None
    return tqdm


class Progress:
    """Shows the counts of a job's documents. The rate leaves out the calls that had finished at first, and reused ones."""

    def __init__(self, is_shown: bool) -> None:
        self._tqdm: Any = load_tqdm() if is_shown else None
        self._bar: Any = None
        self._reused: int = 0
        #: How often it needs a document.
        self.seconds: float = _REFRESH_SECONDS if is_shown else WaitLog.SECONDS

    def __enter__(self) -> Progress:
        return self

    def __exit__(self, *_: object) -> None:
        if self._bar is not None:
            self._bar.close()

    def show(self, status: Mapping[str, Any]) -> None:
        if self._tqdm is None:
            return
        shards, reused = status["shards"], status.get("reused") or 0
        failed = shards["failed"] + shards["timedOut"]
        if self._bar is None:
            self._bar = self._tqdm(total=shards["total"], initial=shards["successful"] + failed, unit="call", smoothing=0)
        else:
            self._bar.initial += reused - self._reused
        self._bar.total, self._bar.n, self._reused = shards["total"], shards["successful"] + failed, reused
        self._bar.set_postfix({name: str(count) for name, count in (("reused", reused), ("failed", failed)) if count})
