"""The exceptions, warnings and logger of this package."""

from __future__ import annotations

import logging
import os
import textwrap
from concurrent.futures import BrokenExecutor
from concurrent.futures.process import BrokenProcessPool
from typing import Any

log = logging.getLogger("coterie")


def check_process(owner: int) -> None:
    if owner != os.getpid():
        raise BrokenExecutor(f"the executor belongs to process {owner}, and does not work after a fork: create one in this process")


class CoterieError(Exception):
    """A request failed. `code` is one of the command line's error codes, such as `notFound` or `noCluster`."""

    __module__ = "coterie"

    def __init__(self, code: str, message: str, hint: str | None = None) -> None:
        super().__init__(code, message, hint)
        self.code, self.message, self.hint = code, message, hint

    def __str__(self) -> str:
        return f"{self.message} ({self.hint})" if self.hint else self.message


def shard_name(failure: dict[str, Any]) -> str:
    """The shard of a failure in a job's document, with its row, file or argument if the document has that."""
    return f"shard {failure['shard']}" + (f" ({failure['input']})" if failure.get("input") else "")


def _equal_failures(failures: list[dict[str, Any]], outputs: dict[int | None, str]) -> list[list[dict[str, Any]]]:
    """Groups the shards that have failed in the same way. The document may cut equal texts to different lengths."""
    groups: dict[object, list[dict[str, Any]]] = {}
    for failure in failures:
        key = (failure["shard"] is None, failure["error"], (failure.get("stderr") or "")[-400:], outputs.get(failure["shard"]) or "")
        groups.setdefault(key, []).append(failure)
    return list(groups.values())


class JobFailed(CoterieError):
    """A job failed or was cancelled. `status` is its document."""

    __module__ = "coterie"

    def __init__(self, status: dict[str, Any], outputs: dict[int | None, str] | None = None) -> None:
        lines = [f"job {status['id']} {'was cancelled' if status['state'] == 'cancelled' else 'failed'}"]
        for failure, *others in _equal_failures(status["failures"], outputs or {})[:3]:
            shard = "" if failure["shard"] is None else f"{shard_name(failure)}: "
            node = f" (on {failure['node']})" if failure["node"] else ""
            lines += [f"{shard}{failure['error']}{node}", textwrap.indent((failure.get("stderr") or "").rstrip(), "    ")]
            if output := (outputs or {}).get(failure["shard"]):
                lines += ["  the end of its standard output:", textwrap.indent(output, "    ")]
            if others:
                names = [shard_name(other).removeprefix("shard ") for other in others[:7]] + ["…"] * (len(others) > 7)
                lines.append(f"  the same for {len(others)} more shard{'s' * (len(others) > 1)}: {', '.join(names)}")
        if commands := status.get("withoutCancelledShards"):
            lines.append(f"to go on without the cancelled or failed shards: {'; '.join(commands)}")
        super().__init__("failed", "\n".join(filter(None, lines)))
        self.args, self.status = (status, outputs) if outputs else (status,), status

    def __repr__(self) -> str:
        """The `args` hold the whole document, which unpickling needs."""
        return f"{type(self).__name__}({self.message.splitlines()[0]!r})"


class LeaseLost(CoterieError):
    """A lock or a reservation ended before its holder was done, so somebody else may have it."""

    __module__ = "coterie"


class WorkerCrashed(BrokenProcessPool):
    """A call ended its process, for example with `os._exit` or a segmentation fault. The executor remains usable."""

    __module__ = "coterie"


class RemoteError(Exception):
    """Stands for an exception of a call that cannot be pickled on the node, or unpickled here."""

    __module__ = "coterie"


class RemoteTraceback(Exception):
    """The `__cause__` of an exception that a call raised. Its text is the traceback on the node."""

    __module__ = "coterie"


class VersionWarning(UserWarning):
    """A worker has another version of a package or module than this process."""


class JobWarning(UserWarning):
    """A job may not give the result that was meant, for example because its input is compressed."""
