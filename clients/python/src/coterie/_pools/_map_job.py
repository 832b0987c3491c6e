"""The job of a durable map, which can be retried with another function."""

from __future__ import annotations

import tempfile
import warnings
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Any

from .._errors import CoterieError, JobWarning
from .._files._archive import StrPath, project_tree
from .._jobs._job import Job
from .._jobs._map_results import MAP_LEAF
from .._jobs._titles import function_name, titled
from .._results import ShardResult
from .._shipping import _correcting


class MapJob(Job):
    def results(self) -> Iterator[ShardResult]:
        self._warn_of_pickles(stacklevel=3)
        return super().results()

    def _output(self, timeout: float | None) -> bytes:
        self._warn_of_pickles(stacklevel=4)
        return super()._output(timeout)

    def _warn_of_pickles(self, stacklevel: int) -> None:
        problem = f"job {self.id} is a map, whose output is in an internal format"
        warnings.warn(f"{problem}: read it with values(), as_completed() or failures()", JobWarning, stacklevel=stacklevel)

    def _retry(
        self,
        command: str | Callable[..., object] | None,
        merge: str | None,
        workdir: StrPath | None,
        files: Iterable[StrPath],
        checkpoints: str | None,
        changes: dict[str, Any],
    ) -> list[str]:
        if not callable(command):
            return super()._retry(command, merge, workdir, files, checkpoints, changes)
        # The cluster would refuse the first after the upload, and ignore the second.
        if (state := self.status()["state"]) == "running":
            raise CoterieError("conflict", f"job {self.id} is running", "wait for it, or cancel it first")
        if state == "succeeded":
            return [f"every call has a result, so none runs with {function_name(command)} (submit a new map to run all with it)"]
        project = project_tree(workdir, files)
        self._inputs().add(project.values())
        with tempfile.TemporaryDirectory() as directory:
            (folder := Path(directory, "empty")).mkdir()
            tree = _correcting.corrected(command, _correcting.unpacked(self._archive(), folder), project, changes["env"] or ())
            return self._send_retry(titled(MAP_LEAF, function_name(command)), merge, tree, checkpoints, changes)

    def _archive(self) -> bytes:
        """The job's files. A node gives them only to the credential that has created the job, so they are safe to unpickle."""
        try:
            return self._transport.patient().download(f"{self._path}/files")[0]
        except CoterieError as error:
            if "got status 405" not in error.message:
                raise
            raise CoterieError("notAllowed", "this node's release cannot give a map another function", "upgrade the cluster") from None
