"""Keeps track of the nodes that cannot run calls, such as those with another Python.

A job cannot exclude a node. A worker there exits with the code that makes the cluster run the shard on another node.
"""

from __future__ import annotations

import contextlib
import threading
from collections.abc import Mapping
from typing import Any

from .._connection._transport import Transport
from .._errors import CoterieError
from .._protocol import NO_PYTHON, UNFIT

HOSTNAME = "kubernetes.io/hostname"
#: Container workers share an image, and their members run no pods, so another node would do no better.
_CONTAINER_TAGS = {"coterie.internal/image", "coterie.internal/workers"}


def leaf_nodes(status: Mapping[str, Any]) -> list[str]:
    return [node for pod, node in status.get("podNodes", {}).items() if node and not pod.endswith("-root")]


class LeftOut:
    """The nodes that cannot run calls, each with its reason. Safe across threads."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self.reasons: dict[str, str] = {}
        #: How far the attempts of the last job have been read: its path, its count of retries, and the position.
        self._read = "", 0, 0

    def note(self, node: str, stderr: str) -> bool:
        """Takes a failed attempt, and returns whether its node was at fault."""
        _, is_unfit, reason = stderr.partition(UNFIT)
        if is_unfit:
            with self._lock:
                self.reasons = self.reasons | {node: " ".join(reason.split())}
        return bool(is_unfit)

    def learn(self, transport: Transport, path: str, status: Mapping[str, Any]) -> None:
        """Reads the job's failed attempts, because a shard's result does not name the nodes that have passed it on."""
        _, retried, position = self._read if self._read[0] == path else ("", 0, 0)
        if status["retried"] > retried:
            with contextlib.suppress(CoterieError):  # Only the warning depends on it.
                page = transport.call("GET", f"{path}/attempts", query={"after": position}, timeout=0)
                for attempt in (dict(zip(page["columns"], row, strict=False)) for row in page["attempts"]):
                    self.note(attempt["node"], attempt.get("stderr") or "")
                self._read = path, status["retried"], page["next"]

    def lack_python(self, nodes: list[str]) -> bool:
        return bool(nodes) and all(self.reasons.get(node, "").startswith(NO_PYTHON) for node in nodes)

    def notes(self) -> list[str]:
        return [f"{node} is left out: {reason}" for node, reason in self.reasons.items()]

    def elsewhere(self, transport: Transport, on: Mapping[str, str]) -> dict[str, str] | None:
        """A selector for a node that has not been tried, for a job whose leaves were all placed on the others."""
        tags = {key: value for key, value in on.items() if not key.startswith("kubernetes.io/")}
        for member in transport.call("GET", "/v1/members")["members"]:
            if _CONTAINER_TAGS & member["tags"].keys():
                continue
            name, is_ready = member["name"], member["condition"] == "healthy" and not member["cordoned"]
            if is_ready and name not in self.reasons and on.get(HOSTNAME, name) == name and tags.items() <= member["tags"].items():
                return {**on, HOSTNAME: name}
        return None
