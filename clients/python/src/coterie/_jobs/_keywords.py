# Generated from codegen/job_options.py by `python3 -m codegen`. Do not edit.
# fmt: off
# ruff: noqa: E501
"""The options of a scatter job as keywords, and their names in the HTTP API."""

from __future__ import annotations

import abc
import itertools
import warnings
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Literal

from .._connection._transport import milliseconds
from .._connection._upload import Input
from .._errors import JobWarning
from .._files._archive import StrPath
from .._files._here import directory
from .._limits import LIST_ITEMS

if TYPE_CHECKING:
    from ._job import Job


def duration(seconds: float | None) -> str | None:
    return None if seconds is None else f"{milliseconds(seconds)}ms"


#: For each keyword, its field in the request that creates the job, and its conversion.
FIELDS: dict[str, tuple[str, Callable[[Any], object]]] = {
    "merge": ("merge", lambda value: value),
    "merge_files": ("mergeFiles", lambda value: value or None),
    "lines": ("lines", lambda value: value),
    "shards": ("shards", lambda value: value),
    "bytes": ("bytes", lambda value: value),
    "index": ("index", lambda value: value),
    "parallel": ("parallel", lambda value: value),
    "shard_timeout": ("shardTimeout", lambda value: duration(value)),
    "deadline": ("deadline", lambda value: duration(value)),
    "retries": ("retries", lambda value: value),
    "checkpoint": ("checkpoint", lambda value: value),
    "fail_fast": ("failFast", lambda value: value or None),
    "hedge": ("hedge", lambda value: value if isinstance(value, str) else duration(value)),
    "ok_exit": ("okExit", lambda value: list(itertools.islice(value, 257))),
    "min_success": ("minSuccess", lambda value: value),
    "output_header": ("outputHeader", lambda value: value),
    "unordered": ("unordered", lambda value: value or None),
    "stream_leaf": ("streamLeaf", lambda value: value or None),
    "frames": ("frames", lambda value: value or None),
    "tagged": ("tagged", lambda value: value or None),
    "strict": ("strict", lambda value: bool(value)),
    "setup": ("setup", lambda value: value),
    "cache_setup": ("cacheSetup", lambda value: value or None),
    "shell": ("shell", lambda value: value),
    "env": ("env", lambda value: dict(value)),
    "copies": ("copies", lambda value: value),
    "keep": ("keep", lambda value: duration(value)),
    "file_columns": ("fileColumns", lambda value: list(LIST_ITEMS.within(value, "file_columns"))),
    "cache": ("cache", lambda value: value or None),
    "refresh": ("refresh", lambda value: value or None),
    "from_job": ("fromJob", lambda value: value),
    "file_from": ("fileFrom", lambda value: value),
    "each": ("each", lambda value: value),
    "after": ("after", lambda value: value),
    "grid": ("grid", lambda value: list(LIST_ITEMS.within(value, "grid"))),
    "copy_files": ("copyFiles", lambda value: value or None),
    "here": ("here", lambda value: directory(value)),
    "in_place": ("inPlace", lambda value: value or None),
    "name": ("name", lambda value: value),
    "image": ("image", lambda value: value),
    "on": ("nodeSelector", lambda value: dict(value)),
    "cpus": ("cpuMilli", lambda value: round(value * 1000)),
    "memory": ("memoryBytes", lambda value: value),
    "gpus": ("gpus", lambda value: value),
    "intermediate": ("intermediate", lambda value: value or None),
}
#: For each keyword, its parameter in the request with the input, and a template for the value.
INPUT_PARAMETERS: dict[str, tuple[str, str]] = {
    "csv": ("records", "csv"),
    "header": ("header", "{:d}"),
    "record_start": ("records", "start:{}"),
    "record_lines": ("records", "lines:{:d}"),
    "nul_terminated": ("records", "nul"),
    "decompress": ("decompress", "{:d}"),
}
SHARDERS = ("lines", "shards", "bytes", "index", "args", "shard_files", "rows", "grid", "each")
#: The sharder and its value, if none is given.
DEFAULT_WITH_INPUT, DEFAULT_WITHOUT_INPUT = ('shards', 1), ('index', 1)


class Submitter(abc.ABC):
    def submit(
        self,
        command: str,
        *,
        merge: str | None = None,
        merge_files: bool = False,
        lines: int | None = None,
        shards: int | None = None,
        bytes: int | None = None,
        index: int | None = None,
        args: Iterable[object] | None = None,
        parallel: int | None = None,
        shard_timeout: float | None = None,
        deadline: float | None = None,
        retries: int | None = None,
        checkpoint: str | None = None,
        fail_fast: bool = False,
        hedge: float | Literal["auto", "off"] | None = None,
        ok_exit: Sequence[int] | None = None,
        min_success: float | None = None,
        output_header: int | None = None,
        unordered: bool = False,
        stream_leaf: bool = False,
        frames: bool = False,
        tagged: bool = False,
        strict: bool | None = None,
        setup: str | None = None,
        cache_setup: bool = False,
        shell: str | None = None,
        env: Mapping[str, str] | None = None,
        copies: int | None = None,
        keep: float | None = None,
        input: Input | None = None,
        shard_files: Iterable[StrPath] | None = None,
        rows: StrPath | None = None,
        file_columns: Sequence[str] | None = None,
        cache: bool = False,
        refresh: bool = False,
        from_job: Job | str | None = None,
        file_from: Job | str | Sequence[Job | str] | None = None,
        each: Job | str | Sequence[Job | str] | None = None,
        after: Job | str | Sequence[Job | str] | None = None,
        grid: Sequence[str] | None = None,
        csv: bool = False,
        header: int | None = None,
        record_start: str | None = None,
        record_lines: int | None = None,
        nul_terminated: bool = False,
        decompress: bool | None = None,
        workdir: StrPath | None = None,
        files: Iterable[StrPath] = (),
        copy_files: bool = False,
        here: bool | StrPath | None = None,
        in_place: bool = False,
        name: str | None = None,
        image: str | None = None,
        template: StrPath | Mapping[str, object] | None = None,
        on: Mapping[str, str] | None = None,
        cpus: float | None = None,
        memory: int | None = None,
        gpus: int | None = None,
        intermediate: bool = False,
    ) -> Job:
        """Starts a shell command as a scatter job, and returns once the cluster has stored its files and input.

        The command runs once, or for each shard that one of `lines`, `shards`, `bytes`, `index`, `args`, `shard_files`, `rows`, `grid`, `each` makes.
        Times are in seconds, and sizes in bytes. Without `name` and `keep`, the cluster may remove results that have been read completely.

        merge: The command for all results.
        merge_files: The merge also finds the results as files in $COTERIE_RESULTS.
        lines: Maximum number of lines in a shard.
        shards: Number of shards, of similar size.
        bytes: Maximum size of a shard; records stay whole.
        index: Number of shards without input.
        args: One shard for each item, which the command gets as $1.
        parallel: Shards at a time (default: one for each core, shared with other jobs).
        shard_timeout: Longest time of one attempt.
        deadline: Longest time of the whole; the result is partial then.
        retries: Attempts after the first (default 3).
        checkpoint: A file in the shard's directory. Its newest version that was renamed into place is put back for the next
            attempt.
        fail_fast: Stop the job when a shard has failed for good; finished shards are kept.
        hedge: When a slow shard is started a second time: auto, off or a duration (default off).
        ok_exit: Exit codes of the leaf that count as success besides 0.
        min_success: The share of shards that must succeed, 0 to 1 (default 1).
        output_header: Number of lines at the start of each result that the output has only once; 0 keeps all lines.
        unordered: Results as they come.
        stream_leaf: Start the leaf once, and pass it many shards: a line of output for each line of input.
        frames: With stream_leaf: each shard and answer is a 4-byte big-endian length and that many bytes.
        tagged: With stream_leaf: each line begins with an id, which its answer repeats; other output goes to the log.
        strict: If false: count only a line's own exit code, keep state between shards, and only warn about doubtful input and
            results. Default true.
        setup: A command that prepares each leaf's directory, once.
        cache_setup: Run the setup once for each node, and reuse its result in your later jobs with the same files.
        shell: The shell for leaf, setup and merge, such as sh: a name in PATH, or a path (default bash; /bin/sh without it, or if
            not strict).
        env: Variables for leaf, setup and merge.
        copies: Nodes that must have synced input and results (default 2, or 1 on a single node).
        keep: How long the job is kept after its end (default 7d).
        input: Data, a `pathlib.Path`, an open file, or an iterable of pieces of data.
        shard_files: One shard for each file that matches a pattern, passed as $1.
        rows: A sample sheet in CSV or TSV: one shard for each row, with a variable for each column.
        file_columns: Columns of the sample sheet whose cells name a file or folder, which goes to that row's shard.
        cache: Reuse the results of your earlier jobs with this option, for shards that would get the same.
        refresh: With cache: run every shard again, and never reuse its older results afterwards.
        from_job: A job whose output is the input. This job waits until that one has succeeded.
        file_from: Jobs whose returned files every shard and the merge get. This job waits until they have succeeded.
        each: One shard for each shard of these jobs, with its variables, argument, returned files and output.
        after: Jobs that must succeed before this one starts. It gets none of their data.
        grid: Axes such as NAME=A,B or NAME=1..5: one shard for each combination, in $NAME.
        csv: Records are rows of CSV or TSV, and every shard gets the header.
        header: Number of header lines, which every shard gets; 0 says that the input is plain lines.
        record_start: A record begins at a line with this prefix, as > in FASTA.
        record_lines: Number of lines in a record, as 4 in FASTQ.
        nul_terminated: Records end with a zero byte, as from find -print0.
        decompress: Whether input in gzip, zstd, xz or bzip2 is decompressed.
        workdir: A project to ship as the working directory; honours .gitignore.
        files: Files and folders for the working directories of leaves and merge.
        copy_files: Give each leaf a plain copy of the shipped files, however large, and let it run the setup itself.
        here: Run in this shared directory, or with True in the current one, under your account.
        in_place: Also return what a shard creates or changes in its directory, and which of its inputs it deletes.
        name: The job's id (default: a random one).
        image: What the pods see as their root file system. (default: localhost/host)
        template: A pod template for the leaves, as a file or a mapping: image, volumes, Secrets, sidecars.
        on: Tags that the leaves' nodes must have.
        cpus: Cores that a shard reserves, and may use.
        memory: Memory that a leaf reserves, and may use.
        gpus: Whole GPUs that each shard has to itself.
        intermediate: Let the results go when room is needed, once all their consumers and a final stage have succeeded.
        """
        return self._submit(command, {
            "merge": merge,
            "merge_files": merge_files,
            "lines": lines,
            "shards": shards,
            "bytes": bytes,
            "index": index,
            "args": args,
            "parallel": parallel,
            "shard_timeout": shard_timeout,
            "deadline": deadline,
            "retries": retries,
            "checkpoint": checkpoint,
            "fail_fast": fail_fast,
            "hedge": hedge,
            "ok_exit": ok_exit,
            "min_success": min_success,
            "output_header": output_header,
            "unordered": unordered,
            "stream_leaf": stream_leaf,
            "frames": frames,
            "tagged": tagged,
            "strict": strict,
            "setup": setup,
            "cache_setup": cache_setup,
            "shell": shell,
            "env": env,
            "copies": copies,
            "keep": keep,
            "input": input,
            "shard_files": shard_files,
            "rows": rows,
            "file_columns": file_columns,
            "cache": cache,
            "refresh": refresh,
            "from_job": from_job,
            "file_from": file_from,
            "each": each,
            "after": after,
            "grid": grid,
            "csv": csv,
            "header": header,
            "record_start": record_start,
            "record_lines": record_lines,
            "nul_terminated": nul_terminated,
            "decompress": decompress,
            "workdir": workdir,
            "files": files,
            "copy_files": copy_files,
            "here": here,
            "in_place": in_place,
            "name": name,
            "image": image,
            "template": template,
            "on": on,
            "cpus": cpus,
            "memory": memory,
            "gpus": gpus,
            "intermediate": intermediate,
        })

    @abc.abstractmethod
    def _submit(self, command: str, options: dict[str, Any]) -> Job: ...


#: The same as `FIELDS`, for the requests that retry and update a job.
RETRY_FIELDS: dict[str, tuple[str, Callable[[Any], object]]] = {
    "memory": ("memoryBytes", lambda value: value if value else None),
    "cpus": ("cpuMilli", lambda value: round(value * 1000) if value else None),
    "gpus": ("gpus", lambda value: value if value else None),
    "retries": ("retries", lambda value: value),
    "shard_timeout": ("shardTimeout", lambda value: duration(value) if value else None),
    "deadline": ("deadline", lambda value: duration(value) if value else None),
    "env": ("env", lambda value: dict(value)),
    "setup": ("setup", lambda value: value),
    "fail_fast": ("failFast", lambda value: value),
    "on": ("nodeSelector", lambda value: dict(value)),
    "copy_files": ("copyFiles", lambda value: value),
    "min_success": ("minSuccess", lambda value: value),
}


class Retrier(abc.ABC):
    id: str

    def retry(
        self,
        command: str | Callable[..., object] | None = None,
        *,
        merge: str | None = None,
        workdir: StrPath | None = None,
        files: Iterable[StrPath] = (),
        memory: int | None = None,
        cpus: float | None = None,
        gpus: int | None = None,
        retries: int | None = None,
        shard_timeout: float | None = None,
        deadline: float | None = None,
        env: Mapping[str, str] | None = None,
        setup: str | None = None,
        fail_fast: bool | None = None,
        on: Mapping[str, str] | None = None,
        copy_files: bool | None = None,
        min_success: float | None = None,
        checkpoints: Literal["keep", "drop"] | None = None,
    ) -> None:
        """Runs the shards that have no result again, optionally with a corrected command or other settings.

        `workdir` and `files` replace all files of the job. With `merge` alone, a job that succeeded runs only its merge.
        For a job of `Cluster.map`, `command` is a corrected function, which brings its globals, modules and packages.

        memory: Memory that a leaf reserves, and may use; 0 for no limit.
        cpus: Cores that a shard reserves, and may use; 0 for no limit.
        gpus: Whole GPUs that each shard has to itself; 0 for none.
        retries: Attempts after the first.
        shard_timeout: Longest time of one attempt; 0 for no limit.
        deadline: Longest time of this run; 0 for no limit.
        env: Variables beside those of the job.
        setup: Another command that prepares each leaf's directory.
        fail_fast: Whether to stop at the first shard that fails for good.
        on: Tags that the leaves' nodes must have, instead of those of the job.
        copy_files: Whether each leaf gets a plain copy of the shipped files, however large.
        min_success: The share of shards that must succeed, 0 to 1. If enough have, no shard runs.
        checkpoints: Whether shards continue from their checkpoints. A retry that changes what they run must say so.
        """
        notes = self._retry(command, merge, workdir, files, checkpoints, {
            "memory": memory,
            "cpus": cpus,
            "gpus": gpus,
            "retries": retries,
            "shard_timeout": shard_timeout,
            "deadline": deadline,
            "env": env,
            "setup": setup,
            "fail_fast": fail_fast,
            "on": on,
            "copy_files": copy_files,
            "min_success": min_success,
        })
        for note in notes:
            warnings.warn(f"job {self.id}: {note}", JobWarning, stacklevel=2)

    def update(
        self,
        *,
        parallel: int | Literal["all"] | None = None,
        memory: int | None = None,
        retries: int | None = None,
        shard_timeout: float | None = None,
        min_success: float | None = None,
    ) -> None:
        """Changes a running job without ending a shard.

        parallel: The most shards that run at once. 0 holds the job, and "all" removes the cap.
        memory: Memory that the leaves of later attempts reserve, and may use; 0 for no limit.
        retries: Attempts after the first.
        shard_timeout: Longest time of one attempt, which for running ones can only rise; 0 for no limit.
        min_success: The share of shards that must succeed, 0 to 1.
        """
        self._update(parallel, {
            "memory": memory,
            "retries": retries,
            "shard_timeout": shard_timeout,
            "min_success": min_success,
        })

    @abc.abstractmethod
    def _retry(
        self, command: str | Callable[..., object] | None, merge: str | None, workdir: StrPath | None, files: Iterable[StrPath],
        checkpoints: str | None, changes: dict[str, Any],
    ) -> list[str]:
        """Returns the warnings."""

    @abc.abstractmethod
    def _update(self, parallel: int | str | None, changes: dict[str, Any]) -> None: ...
