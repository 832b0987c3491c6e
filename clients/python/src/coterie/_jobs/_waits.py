"""Logs what holds up a job or endangers its work, for callers that block on it."""

from __future__ import annotations

import re
import time
from collections.abc import Callable, Mapping
from typing import Any

from .._errors import log


class WaitLog:
    #: Shorter waits are not worth a message, and the job's document is read at most this often.
    SECONDS = 5.0

    def __init__(self) -> None:
        self._checked = time.monotonic()
        self._logged: list[str] = []
        self._restarts = 0
        self._avoided: set[str] = set()
        self._has_named_idle = False
        self._checkpoint_subjects: set[str] = set()
        self._cache_notices = 0

    def check(self, read_status: Callable[[], Mapping[str, Any]]) -> None:
        if time.monotonic() - self._checked < self.SECONDS * 0.9:
            return
        status, self._checked = read_status(), time.monotonic()
        if (restarts := status.get("restarts")) and restarts["count"] > self._restarts:
            others, self._restarts = restarts["count"] - self._restarts - 1, restarts["count"]
            more = f" (and {others} more; see job.history())" if others else ""
            log.warning("coterie: in job %s, %s%s", status["id"], restarts["last"] or "a shard starts over", more)
        if (reasons := status.get("waiting")) and reasons != self._logged:
            self._logged = reasons
            log.warning("coterie: job %s waits: %s", status["id"], "; ".join(reasons))
        for unfit in status.get("unfitNodes", []):
            if not unfit["proven"] and not unfit.get("merge") and unfit["node"] not in self._avoided:
                self._avoided.add(unfit["node"])
                log.warning("coterie: job %s avoids node %s for now: %s", status["id"], unfit["node"], unfit["reason"])
        self._has_named_idle = self._has_named_idle or log_idle_workers(status)
        self.warn_of_checkpoints(status)
        self.log_cache_notices(status)

    def log_cache_notices(self, status: Mapping[str, Any]) -> None:
        for notice in status.get("cacheNotices", [])[self._cache_notices :]:
            self._cache_notices += 1
            log.warning("coterie: job %s: %s", status["id"], notice)

    def warn_of_checkpoints(self, status: Mapping[str, Any]) -> None:
        """Logs each warning once, although it passes from shard to shard and its figures change."""
        for warning in status.get("checkpointWarnings", []):
            if (subject := re.sub(r"^shard \d+ ([^:]*).*", r"\1", warning)) not in self._checkpoint_subjects:
                self._checkpoint_subjects.add(subject)
                log.warning("coterie: job %s: %s", status["id"], warning)


def log_idle_workers(status: Mapping[str, Any]) -> bool:
    """Returns whether the job has workers that stand idle for their image."""
    if idle := status.get("idleWorkers"):
        log.warning("coterie: job %s does not use all workers: %s", status["id"], idle["message"])
    return bool(idle)
