"""A scatter job: waiting for it, reading its results, and mending it."""

from __future__ import annotations

import contextlib
import math
import time
import warnings
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any
from urllib.parse import unquote

from .._connection._transport import LEAST_SILENCE_SECONDS, Transport, milliseconds, segment, waits
from .._connection._upload import Upload
from .._connection._wait_limit import GRACE_SECONDS, GaveUp, WaitLimit
from .._errors import CoterieError, JobFailed, JobWarning, log, shard_name
from .._files._archive import StrPath, Tree, pack, project_tree
from .._files._doubts import strictly
from .._files._in_place import MERGE, InPlaceFolder
from .._files._output import OutputFolder
from .._files._place_records import PlaceRecord, job_tag
from .._files._uploads import Uploads
from .._job_logs import Checkpoint, LogChunk, PastAttempt, RunningShard
from .._results import ShardResult, unpack
from . import _map_results
from ._keywords import FIELDS, RETRY_FIELDS, Retrier
from ._keywords import duration as duration
from ._log_stream import LogStream
from ._pieces import send
from ._progress import Progress
from ._result_stream import ResultStream
from ._waits import WaitLog

#: How long a node waits for a job's root that is being replaced.
_ROOT_SECONDS = 35
#: The longest time that a stopped shard has to save its work, and its leaf to store that.
_SAVING_SECONDS = 630


class Job(Retrier):
    """A job in the cluster. It needs no client to run; `Cluster.job(id)` finds it again."""

    def __init__(self, transport: Transport, id: str) -> None:
        self.id = id
        self._transport, self._path = transport, job_path(id)
        #: Whether a complete read lets the cluster remove the results when it needs room.
        self._acknowledges = False
        self._has_read_output = self._has_read_shards = self._has_read_merge_files = False
        #: The run whose failed shards have been warned about.
        self._warned_run: int | None = None
        #: The local files that this object's `submit` has given to the job.
        self._uploads: Uploads | None = None
        #: The default of `progress`.
        self._shows_progress: bool = False
        self._has_explained_miss: bool = False

    def __repr__(self) -> str:
        return f"<coterie.Job {self.id}>"

    def status(self) -> dict[str, Any]:
        """The document of `coterie gather show --json`."""
        return self._status(self._transport)

    def _status(self, transport: Transport, wait: float = 0) -> dict[str, Any]:
        query = {"timeoutMilliseconds": milliseconds(wait)}
        status: dict[str, Any] = transport.call("GET", f"{self._path}/wait", query=query, wait=wait)
        return status

    @contextlib.contextmanager
    def _within(self, timeout: float | None, grace: float = LEAST_SILENCE_SECONDS) -> Iterator[Transport]:
        """A transport that waits for a lost network until the timeout. A download continues beyond that while bytes arrive."""
        try:
            yield self._transport.patient(timeout, grace)
        except GaveUp:
            raise TimeoutError(f"the cluster has not answered about job {self.id} within {timeout} s") from None

    def wait(self, timeout: float | None = None) -> dict[str, Any]:
        """The job's document once it has ended, in whatever state. Raises `TimeoutError` if it still runs, or no node answers in time."""
        return self._wait(timeout)

    def _wait(self, timeout: float | None, progress: Progress | None = None) -> dict[str, Any]:
        wait_log = WaitLog()
        with self._within(timeout, GRACE_SECONDS) as transport:
            for seconds in waits(timeout, longest=progress.seconds if progress else WaitLog.SECONDS):
                status = self._status(transport, seconds)
                if progress:
                    progress.show(status)
                    self._explain_miss(status)
                # Reading the results gives the warnings of a job that has some.
                if status["state"] in ("failed", "cancelled"):
                    wait_log.warn_of_checkpoints(status)
                if status["state"] != "running":
                    return status
                wait_log.check(status.copy)
        raise TimeoutError(f"job {self.id} still runs after {timeout} s")

    def result(self, timeout: float | None = None) -> str:
        """Waits for the output of the merge, or of all shards. Raises `JobFailed` if the job did not succeed."""
        return self._output(timeout).decode("utf-8", "surrogateescape")

    def result_bytes(self, timeout: float | None = None) -> bytes:
        return self._output(timeout)

    def merge_files(self, timeout: float | None = None) -> dict[str, bytes]:
        """Waits for the regular files that the merge wrote into `$COTERIE_OUT`, by relative path."""
        with self._within(timeout) as transport:
            status = self._await_success(transport, timeout)
            self._warn_if_partial(status, stacklevel=3)
            files = unpack(transport.download(f"{self._path}/shards/merge/files")[0])
        self._has_read_merge_files = True
        if self._has_read_output:
            self._acknowledge(status, transport)
        return files

    def save_files(self, directory: StrPath | None = None) -> None:
        """Waits for the job, and writes what its shards and its merge have put into `$COTERIE_OUT` into a directory, as `--out` does.

        Raises `JobFailed` after writing the files of the finished shards if the job did not succeed, and a conflict after writing all
        other files if two shards wrote one name, or an input was edited after its upload. Other files stay, with a warning.

        Without a directory, it applies the changes of a job with `in_place` to the folder of its inputs. After an interruption, a further
        call applies the rest.
        """
        status = self._status(self._transport.patient())
        if "in-place" in status["options"]:
            return self._save_in_place(directory, status)
        if directory is None:
            raise ValueError(f"job {self.id} was not submitted with in_place=True, so its files need a directory")
        folder, failure = OutputFolder(directory, self._inputs()), None
        try:
            for result in self._results():
                folder.install(result._archive, f"shard {result.shard}")
        except JobFailed as error:
            failure = error
        if not failure and (status := self._status(self._transport.patient()))["merge"] is not None:
            folder.install(self._transport.patient().download(f"{self._path}/shards/merge/files")[0], "the merge")
            self._has_read_merge_files = not folder.clash
        doubt = None if failure or folder.has_received_file else self._missing_files_error()
        if warning := folder.other_files_warning():
            warnings.warn(f"job {self.id}: {warning}", JobWarning, stacklevel=2)
        if folder.clash or doubt:
            self._has_read_shards = self._has_read_merge_files = False
        if failure:
            raise failure from folder.clash
        if folder.clash:
            raise folder.clash
        if doubt:
            raise doubt
        if self._has_read_output:
            self._acknowledge(status)

    def _save_in_place(self, directory: StrPath | None, status: dict[str, Any]) -> None:
        record = None
        if directory is None:
            record = PlaceRecord(self.id)
            if record.tag != job_tag(status):
                raise ValueError(f"this machine has not submitted job {self.id} in place, so its files need a directory")
            if not Path(directory := record.root).is_dir():
                raise FileNotFoundError(f"the inputs of job {self.id} were in {directory}, which is gone: name another directory")
            for source in status.get("sources", ()):
                if source["use"] in ("each", "input") and PlaceRecord(source["id"]).is_pending:
                    message = f"the changes of job {source['id']} are not in place yet, and this job builds on them"
                    raise CoterieError("conflict", message, "first call save_files() of that job")
        with record.locked() if record else contextlib.nullcontext():
            folder = InPlaceFolder(directory, job_tag(status), record, self._inputs())
            try:
                for result in self._results():
                    folder.apply(result._archive, result.shard)
                if status["merge"] is not None:
                    folder.apply(self._transport.patient().download(f"{self._path}/shards/merge/files")[0], MERGE)
            except JobFailed as error:
                raise error from folder.clash
            finally:
                if folder.notice:
                    warnings.warn(f"job {self.id}: {folder.notice}", JobWarning, stacklevel=3)
            if record:
                record.note("ended")
        self._has_read_shards = self._has_read_merge_files = not folder.clash
        if folder.clash:
            raise folder.clash
        if self._has_read_output:
            self._acknowledge(self._status(self._transport.patient()))

    def _missing_files_error(self) -> CoterieError | None:
        """For a job without returned files: the node refuses their archive if the job is strict, and has discarded files."""
        try:
            self._transport.patient().download(f"{self._path}/out")
        except CoterieError as error:
            return CoterieError("failed", error.message, error.hint) if error.code == "conflict" else error
        return None

    def _inputs(self) -> Uploads:
        return self._uploads or Uploads.of(self._status(self._transport.patient()))

    def _await_success(self, transport: Transport, timeout: float | None) -> dict[str, Any]:
        if (status := self.wait(timeout))["state"] not in ("succeeded", "partial"):
            raise self._failure(transport, status)
        return status

    def _failure(self, transport: Transport, status: dict[str, Any]) -> JobFailed:
        outputs: dict[int | None, str] = {}
        for shard in (failure["shard"] for failure in status["failures"][:3]):
            with contextlib.suppress(CoterieError):  # The job's failure matters more than why its output is missing.
                if "\0" not in (text := self._failed_output(transport, "setup" if shard is None else shard)[-3_000:]):
                    outputs[shard] = "\n".join(text.rstrip().splitlines()[-20:])
        return JobFailed(status, outputs)

    def _warn_if_partial(self, status: dict[str, Any], stacklevel: int) -> None:
        if status["state"] != "partial" or status["run"] == self._warned_run:
            return
        total, failures = status["shards"]["total"], status["failures"][:3]
        reasons = "; ".join(f"{shard_name(failure)}: {failure['error']}" for failure in failures if failure["shard"] is not None)
        problem = f"{total - status['shards']['successful']} of {total} shards failed, so the result is incomplete"
        warnings.warn(f"job {self.id}: {problem}{f' ({reasons})' if reasons else ''}", JobWarning, stacklevel=stacklevel)
        self._warned_run = status["run"]

    def _output(self, timeout: float | None) -> bytes:
        with self._within(timeout) as transport:
            status = self._await_success(transport, timeout)
            output, headers = transport.download(f"{self._path}/output")
        self._warn_if_partial(status, stacklevel=4)
        for note in map(unquote, headers.get_all("Coterie-Warning", [])):
            if status["state"] != "partial" or " shards failed" not in note:
                warnings.warn(f"job {self.id}: {note}", JobWarning, stacklevel=3)
        # The files of shards come only with `results`, so this read may not have been complete.
        if self._has_read_shards or "Coterie-Shards-With-Files" not in headers:
            self._has_read_output = True
            self._acknowledge(status, transport)
        return output

    def _acknowledge(self, status: dict[str, Any], reading: Transport | None = None) -> None:
        if not self._acknowledges or status["state"] != "succeeded":
            return
        # The caller has its results, so this does not wait for the network.
        transport = self._transport.variant(WaitLimit(outer=(reading or self._transport).wait_limit))
        try:
            if status["merge"] is None or self._has_read_merge_files or not self._merge_has_files(transport):
                transport.call("POST", f"{self._path}/acknowledge", {"position": 0, "run": status["run"], "whole": True}, timeout=0)
        except CoterieError as error:
            log.warning("coterie: job %s keeps its results, because they could not be acknowledged: %s", self.id, error)

    def _merge_has_files(self, transport: Transport) -> bool:
        return any(transport.stream(f"{self._path}/shards/merge/files", dict, lambda chunks: chunks))

    def results(self) -> Iterator[ShardResult]:
        """Each shard's result as soon as it is stored, failed ones included. Raises `JobFailed` at the end if the job did not succeed."""
        status = yield from self._results()
        if status["merge"] is None:  # Otherwise the merge's output has not been read.
            self._acknowledge(status)

    def _results(self) -> Generator[ShardResult, None, dict[str, Any]]:
        """Yields each shard's result once, and returns the job's document."""
        transport = self._transport.patient()
        stream, seen, done = ResultStream(transport, self._path, only_mine=False), set(), 0
        has_warned, wait_log = False, WaitLog()
        for result in stream:
            if not result:
                wait_log.check(lambda: self._status(transport))
            if result and result.shard not in seen:
                seen.add(result.shard)
                done += result.ok
                if result.discarded and not has_warned:
                    has_warned, remedy = True, "write into $COTERIE_OUT to keep them; each result's `discarded` names its own"
                    message = f"job {self.id}: files of shard {result.shard} were discarded: {result.discarded} ({remedy})"
                    warnings.warn(message, JobWarning, stacklevel=3)
                yield result
        wait_log.log_cache_notices(stream.end)
        if stream.end["state"] not in ("succeeded", "partial"):
            wait_log.warn_of_checkpoints(stream.end)
            raise self._failure(transport, stream.end)
        if stream.removed:
            raise CoterieError("notFound", f"{stream.removed} results of job {self.id} were delivered before, and have been removed")
        if (missing := stream.end["shards"]["successful"] - done) > 0:
            raise CoterieError("notFound", f"{missing} results of job {self.id} are lost", "submit the job again")
        self._warn_if_partial(stream.end, stacklevel=4)
        listed = [*stream.end.get("sourceWarnings", []), *stream.end.get("checkpointWarnings", [])]
        for warning in filter(None, [*listed, stopped_attempts(stream.end), unfit_nodes(stream.end)]):
            warnings.warn(f"job {self.id}: {warning}", JobWarning, stacklevel=3)
        self._has_read_shards = True
        return stream.end

    def values(
        self,
        timeout: float | None = None,
        *,
        out: StrPath | None = None,
        default: object = ...,
        wait: bool = True,
        progress: bool | None = None,
    ) -> list[Any]:
        """Waits for the results of `Cluster.map`, in order. Raises `JobFailed` if a call has none, unless there is a `default`.

        With `wait=False` it returns the values so far, and `default` or None for the other calls. `progress` shows a tqdm bar.
        """
        with self._within(timeout) as transport:
            status = self._map_status(timeout)
            if wait:
                with self._progress(progress) as bar:
                    status = self._wait(timeout, bar)
            return _map_results.values(transport, self._path, status, out, None if default is ... and not wait else default)

    def as_completed(
        self, timeout: float | None = None, *, out: StrPath | None = None, progress: bool | None = None
    ) -> Iterator[tuple[int, Any]]:
        """Yields the index and the value of each call of `Cluster.map` once it has finished, beginning with those that have.

        After all values, it raises `JobFailed` if a call has none, or `TimeoutError` if the job still ran after `timeout` seconds.
        """
        deadline = math.inf if timeout is None else time.monotonic() + timeout
        with self._within(timeout) as transport, self._progress(progress) as bar:
            bar.show(status := self._map_status(timeout))
            wait_log, check_at = WaitLog(), time.monotonic() + bar.seconds
            reader = _map_results.Reader(transport, self._path, status, out)
            for pair in reader.values():
                if pair:
                    yield pair
                if time.monotonic() >= min(check_at, deadline):
                    bar.show(status := self._status(transport))
                    self._explain_miss(status)
                    wait_log.check(status.copy)
                    check_at = time.monotonic() + bar.seconds
                    if time.monotonic() >= deadline:
                        reader.stop_after(status)
                        deadline = math.inf
            if not reader.end:
                raise TimeoutError(f"job {self.id} still runs after {timeout} s")
            bar.show(reader.end)
            self._explain_miss(reader.end)
            if reader.end["state"] != "succeeded":
                raise JobFailed(reader.end)

    def failures(self, timeout: float | None = None, *, wait: bool = True) -> dict[int, str]:
        """Waits for the end of `Cluster.map`, and returns the output and traceback of each failed call, by the index of its item.

        With `wait=False` it returns the failures so far.
        """
        with self._within(timeout) as transport:
            status = self._map_status(timeout)
            return _map_results.failures(transport, self._path, self._wait(timeout) if wait else status)

    def _map_status(self, timeout: float | None) -> dict[str, Any]:
        with self._within(timeout, GRACE_SECONDS) as transport:
            status = self._status(transport)
        if not _map_results.is_map(status):
            raise ValueError(f"job {self.id} was not started by Cluster.map: read it with result() or results()")
        self._explain_miss(status)
        return status

    def _progress(self, is_shown: bool | None) -> Progress:
        return Progress(self._shows_progress if is_shown is None else is_shown)

    def _explain_miss(self, status: dict[str, Any]) -> None:
        if "cacheDifference" in status and status["run"] == 1 and not self._has_explained_miss:
            self._has_explained_miss = True
            log.warning("coterie: job %s reuses nothing: %s", self.id, status["cacheDifference"])

    def cancel(self) -> None:
        self._transport.call("POST", f"{self._path}/cancel", once=True)

    def cancel_shards(self, shards: Iterable[int], *, only_waiting: bool = False) -> list[int]:
        """Stops these shards, which then count as failed, while the job continues. Returns those that are cancelled.

        `only_waiting` spares the shards that have begun.
        """
        numbers = sorted(set(shards))
        cancelled: list[int] = []
        for start in range(0, len(numbers), 10_000):
            body = {"shards": numbers[start : start + 10_000], "onlyWaiting": only_waiting}
            cancelled += self._transport.call("POST", f"{self._path}/cancel-shards", body, wait=_ROOT_SECONDS)["cancelled"]
        return cancelled

    def running(self) -> list[RunningShard]:
        """The attempts that run now, by shard."""
        shards = self._transport.call("GET", f"{self._path}/running", wait=_ROOT_SECONDS)["shards"]
        return [RunningShard(item["shard"], item["attempt"], item["node"], item["input"], item["milliseconds"] / 1000) for item in shards]

    def history(self) -> list[PastAttempt]:
        """The slow attempts that have failed, or were stopped or lost, oldest first."""
        items = self._transport.call("GET", f"{self._path}/history")["attempts"]
        keys = ("shard", "run", "attempt", "node", "state", "error", "stdout", "stderr")
        return [
            PastAttempt(started_at=item["startedAt"], seconds=item["milliseconds"] / 1000, **{key: item[key] for key in keys})
            for item in items
        ]

    def logs(self, shard: int | None = None, *, follow: bool = False, running: bool = False) -> Iterator[LogChunk]:
        """The standard error of the shards, and the standard output of those that run or have failed.

        `follow` continues until the job, or the chosen shard, has ended. `running` leaves out finished shards.
        """
        return filter(None, LogStream(self._transport.patient(), self._path, shard, follow, running))

    def failed_output(self, shard: int) -> str:
        """The last MiB of standard output of a failed shard's last attempt."""
        return self._failed_output(self._transport.patient(), f"{shard:d}")

    def _failed_output(self, transport: Transport, part: int | str) -> str:
        return transport.download(f"{self._path}/shards/{part}/failed-output")[0].decode("utf-8", "replace")

    def failed_files(self, shard: int) -> dict[str, bytes]:
        """The regular files that a failed shard's last attempt wrote into `$COTERIE_OUT`, by relative path."""
        return unpack(self._failed_archive(shard))

    def _failed_archive(self, shard: int) -> bytes:
        return self._transport.patient().download(f"{self._path}/shards/{shard:d}/failed-files")[0]

    def save_failed_files(self, directory: StrPath) -> list[int]:
        """Writes the files of each failed shard's last attempt into `directory/failed-N`, and returns those shards."""
        saved, clash = [], None
        for shard in self._transport.patient().call("GET", f"{self._path}/failed")["shards"]:
            if archive := self._failed_archive(shard):
                folder = OutputFolder(Path(directory, f"failed-{shard}"))
                folder.install(archive, f"shard {shard}")
                if warning := folder.other_files_warning():
                    warnings.warn(f"job {self.id}: {warning}", JobWarning, stacklevel=2)
                saved.append(shard)
                clash = clash or folder.clash
        if clash:
            raise clash
        return saved

    def checkpoints(self) -> list[Checkpoint]:
        """The checkpoints of the unfinished shards, and the problems of those that cannot store or restore one."""
        return [
            Checkpoint(item["shard"], item["bytes"], None if item["bytes"] is None else item["ageMilliseconds"] / 1000, item["problem"])
            for item in self._checkpoint_items()
        ]

    def _checkpoint_items(self) -> list[dict[str, Any]]:
        return list(self._transport.patient().call("GET", f"{self._path}/checkpoints")["checkpoints"])

    def save_checkpoints(self, directory: StrPath) -> list[int]:
        """Writes the checkpoint of each unfinished shard into `directory/checkpoint-N`, and returns those shards.

        Waits for the shards that are being stopped to save their work.
        """
        deadline = time.monotonic() + _SAVING_SECONDS
        while time.monotonic() < deadline and any(item["saving"] for item in self._checkpoint_items()):
            time.sleep(0.25)
        saved, clash = [], None
        for shard in (checkpoint.shard for checkpoint in self.checkpoints() if checkpoint.size is not None):
            try:
                archive = self._transport.patient().download(f"{self._path}/checkpoints/{shard}")[0]
            except CoterieError as error:
                # The shard may have succeeded meanwhile.
                if error.code != "notFound" or any(other.shard == shard for other in self.checkpoints()):
                    raise
                continue
            folder = OutputFolder(Path(directory, f"checkpoint-{shard}"))
            folder.install(archive, f"shard {shard}")
            saved.append(shard)
            clash = clash or folder.clash
        if clash:
            raise clash
        return saved

    def _update(self, parallel: int | str | None, changes: dict[str, Any]) -> None:
        cap = {} if parallel is None else {"parallel": None if parallel == "all" else parallel}
        for warning in self._transport.call("POST", f"{self._path}/update", _changed_fields(changes) | cap, once=True).get("warnings", []):
            warnings.warn(f"job {self.id}: {warning}", JobWarning, stacklevel=3)

    def _retry(
        self,
        command: str | Callable[..., object] | None,
        merge: str | None,
        workdir: StrPath | None,
        files: Iterable[StrPath],
        checkpoints: str | None,
        changes: dict[str, Any],
    ) -> list[str]:
        if callable(command):
            raise TypeError(f"job {self.id} was not started by Cluster.map, so it takes a command and not a function")
        with strictly(lambda: _is_strict(self.status())):
            tree = project_tree(workdir, files)
        if tree:
            self._inputs().add(tree.values())
        return self._send_retry(command, merge, tree, checkpoints, changes)

    def _send_retry(self, leaf: str | None, merge: str | None, tree: Tree, checkpoints: str | None, changes: dict[str, Any]) -> list[str]:
        named = {"leaf": leaf or None, "merge": merge, "checkpoints": checkpoints}
        body = _changed_fields(changes) | {name: value for name, value in named.items() if value is not None}
        if tree:
            with pack(tree) as archive:
                body["archive"] = send(self._transport.patient(), self._path, "retry-files", Upload(archive, is_archive=True), {})[
                    "archive"
                ]
        return list(self._transport.call("POST", f"{self._path}/retry", body, once=True).get("warnings", []))

    def delete(self) -> list[str]:
        """Removes a job that has ended, with its results. Returns the ids of the jobs for which those are kept."""
        return list(self._transport.call("DELETE", self._path, once=True).get("keptFor", []))


def _changed_fields(changes: dict[str, Any]) -> dict[str, object]:
    given = ((RETRY_FIELDS[keyword], value) for keyword, value in changes.items() if value is not None)
    return {name: convert(value) for (name, convert), value in given}


def _is_strict(status: dict[str, Any]) -> bool:
    return "strict" in status["options"]


def stopped_attempts(status: dict[str, Any]) -> str | None:
    """A warning if attempts of a job with `here` have ended with their leaf, and may have left files half written."""
    if not (stopped := status.get("stoppedAttempts")):
        return None
    others = f" (and so were {stopped['count'] - 1} more)" * (stopped["count"] > 1)
    attempt = f"an attempt of shard {stopped['firstShard']} was stopped with its leaf on node {stopped['firstNode']}"
    return f"{attempt}{others}; the shard started again afterwards, without using a retry"


def unfit_nodes(status: dict[str, Any]) -> str | None:
    """A warning if the job has left out nodes on which its command or its setup fails."""
    if not (proven := [node for node in status.get("unfitNodes", []) if node["proven"]]):
        return None
    names = list(dict.fromkeys(node["node"] for node in proven))
    who = f"node {names[0]} was" if len(names) == 1 else f"nodes {', '.join(names)} were"
    return f"{who} left out, because the job works elsewhere but not there ({proven[0]['node']}: {proven[0]['reason']})"


def job_path(id: str) -> str:
    return f"/v1/gathers/{segment(id)}"


def job_fields(options: Mapping[str, object]) -> dict[str, object]:
    """The keywords of `Cluster.submit` as the fields of a request."""
    given = ((FIELDS[keyword], value) for keyword, value in options.items() if keyword in FIELDS)
    return {name: None if value is None else convert(value) for (name, convert), value in given}
