"""The connection to a cluster, from which jobs, queues and locks are reached."""

from __future__ import annotations

import contextlib
import functools
import itertools
import os
import warnings
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

from ._connection import _discovery
from ._connection._transport import Transport
from ._connection._upload import Upload, upload_of
from ._errors import CoterieError, JobWarning
from ._files import _here
from ._files._archive import StrPath, Tree, project_tree
from ._files._doubts import strictly
from ._files._place_records import PlaceRecord
from ._files._shard_files import common_root, pack_rows, pack_shards
from ._files._uploads import Uploads
from ._files._windows import shipped_name
from ._jobs import _chain
from ._jobs._default_rules import given_strict, is_strict_by_default
from ._jobs._feeding import opening
from ._jobs._job import Job, job_fields, job_path
from ._jobs._keywords import DEFAULT_WITH_INPUT, DEFAULT_WITHOUT_INPUT, INPUT_PARAMETERS, SHARDERS, Submitter
from ._jobs._map_results import is_map
from ._jobs._pieces import send
from ._limits import SHARDS
from ._locks import Lock
from ._pools._durable import Maps
from ._pools._map_job import MapJob
from ._queues import Queue


def connect(
    cluster: str | Sequence[str] | None = None, *, token: str | None = None, ca: StrPath | None = None, timeout: float | None = None
) -> Cluster:
    """Connects to the cluster of `coterie up` or `coterie login`, to the one with this name, or to these URLs.

    `ssh://[USER@]HOST[:PORT][/NAME]` is the cluster of `up --hosts` that the account runs on that host, through the user's `ssh`.
    `ca` is the file with the cluster's certificate authority. A request fails if no node has served it for `timeout` seconds.
    By default that is 30 s, but work that is under way waits for up to an hour if the network or the leader is lost.
    """
    transport = Transport(_discovery.find(cluster, token, ca), timeout)
    try:
        transport.connect()
    except BaseException:
        transport.close()
        raise
    return Cluster(transport)


def _input_parameters(options: Mapping[str, Any]) -> dict[str, str]:
    query = {} if options["args"] is None else {"records": "nul"}
    given = {} if options["args"] is None else {"records": "args"}
    for keyword, (parameter, template) in INPUT_PARAMETERS.items():
        # A template without a placeholder belongs to a boolean option, which is sent only if it is true.
        if (value := options[keyword]) is None or not value and "{" not in template:
            continue
        if parameter in given:
            raise ValueError(f"{given[parameter]} cannot be combined with {keyword}")
        given[parameter], query[parameter] = keyword, template.format(value)
    return query


#: How the cluster's advice about input spells an option, and the keyword for it. `header=N` is the same in both.
_KEYWORDS = {
    "records=csv": "csv=True",
    "records=lines:": "record_lines=",
    "records=start:>": 'record_start=">"',
    "records=start": "record_start",
    "records=nul": "nul_terminated",
    "decompress=1": "decompress=True",
}


def _with_keywords(text: str) -> str:
    for parameter, keyword in _KEYWORDS.items():
        text = text.replace(parameter, keyword)
    return text


def _axes(grid: object) -> object:
    """Turns a single string into a list of one axis. A mapping is refused, because the syntax of axes cannot express every value."""
    if isinstance(grid, Mapping):
        raise TypeError("grid must be a list of axes, such as ['rate=0.1,0.01', 'seed=1..5'], and not a mapping")
    return [grid] if isinstance(grid, str) else grid


def _template(template: StrPath | Mapping[str, object] | None) -> object:
    if template is None:
        return None
    return dict(template) if isinstance(template, Mapping) else Path(template).read_text("utf-8")


def _records(args: Iterable[object], shipped: Tree) -> Iterator[str]:
    """The arguments as the input of a job, in pieces, so that they are never all in memory."""
    items = SHARDS.within(args, "args")
    while words := [word.as_posix() if isinstance(word, Path) else str(word) for word in itertools.islice(items, 256)]:
        if "\0" in (joined := "".join(words)):
            raise ValueError("an argument cannot contain a zero byte")
        if "\\" in joined:
            words = [shipped_name(word, shipped) or word for word in words]
        yield "\0".join(words) + "\0"


def _root(options: dict[str, Any]) -> str:
    """Where the files of an in-place job belong. A stage without local inputs continues where an earlier in-place stage has its own."""
    if (patterns := options["shard_files"]) is None:
        source = next(iter(options["each"] or ()), options["from_job"])
        return source and PlaceRecord(source).root or os.path.realpath(".")
    if isinstance(patterns, Iterator):
        options["shard_files"] = patterns = list(SHARDS.within(patterns, "shard_files"))
    with warnings.catch_warnings():  # Packing the files gives the same ones.
        warnings.simplefilter("ignore")
        return common_root(patterns)


@contextlib.contextmanager
def _input(options: Mapping[str, Any], shipped: Tree, query: dict[str, str], uploads: Uploads) -> Iterator[Upload]:
    input, args, patterns = options["input"], options["args"], options["shard_files"]
    if options["rows"] is not None:
        if input is not None:
            raise ValueError("rows cannot be combined with input")
        input = Path(options["rows"])
    if patterns is not None:
        if input is not None:
            raise ValueError("shard_files cannot be combined with input")
        with pack_shards(patterns, shipped, query, uploads) as archive:
            yield Upload(archive, is_archive=True)
        return
    if args is not None:
        if input is not None or isinstance(args, str | bytes):
            raise ValueError("args must be a list, and cannot be combined with input")
        input = _records(args, shipped)
    name = input if isinstance(input, os.PathLike) else getattr(input, "name", None)
    uploads.add([Path(name)] if isinstance(name, str | os.PathLike) else [])
    with upload_of(b"" if input is None else input) as upload:
        yield upload


class Cluster(Submitter, Maps):
    """Made by `connect`. Threads and forked processes can share it, and it fails over between nodes."""

    def __init__(self, transport: Transport) -> None:
        self._transport = transport
        self._before_close: set[Callable[[], None]] = set()

    def __repr__(self) -> str:
        return f"<coterie.Cluster {self.url}>"

    def __enter__(self) -> Cluster:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    @property
    def url(self) -> str:
        """The node that gets the next request."""
        return self._transport.url

    def close(self) -> None:
        """Closes the connections. Jobs continue."""
        while self._before_close:
            self._before_close.pop()()
        self._transport.close()

    def _submit(self, command: str, options: dict[str, Any]) -> Job:
        options["grid"] = _axes(options["grid"])
        if isinstance(options["file_columns"], str):
            options["file_columns"] = [options["file_columns"]]
        options["strict"] = given_strict(options["strict"])
        is_strict = functools.cache(lambda: is_strict_by_default(self._transport) if options["strict"] is None else options["strict"])
        has_sharder = any(options[keyword] is not None for keyword in SHARDERS)
        if not has_sharder:
            has_input = options["input"] or options["from_job"] is not None
            sharder, count = DEFAULT_WITH_INPUT if has_input else DEFAULT_WITHOUT_INPUT
            options["lines" if options["stream_leaf"] and has_input else sharder] = count
        query = _input_parameters(options)
        sources = _chain.take_fields(options, query)
        fields = job_fields(options) | sources
        fields |= {"leaf": command, "template": _template(options["template"]), "rows": options["rows"] is not None or None}
        fields |= {"args": options["args"] is not None or None, "shardFiles": options["shard_files"] is not None or None}
        fields |= _here.fields(options["here"])
        with strictly(is_strict):
            tree = project_tree(options["workdir"], options["files"])
            root = _root(options) if options["in_place"] else None
        uploads = Uploads()
        uploads.inherit(_chain.source_ids(options))
        uploads.add(tree.values())
        with (
            strictly(is_strict),
            _input(options, tree, query, uploads) as given,
            opening(self._transport, fields, tree) as job,
            self._with_row_files(job, given, tree, uploads) if options["file_columns"] else contextlib.nullcontext(given) as upload,
        ):
            uploads.save(job.document)
            if root:
                PlaceRecord.create(job.document, root)
            try:
                answer = send(job._transport, job_path(job.id), "input", upload, query)
            except CoterieError as error:
                error.message = _with_keywords(error.message)
                error.args = (error.code, error.message, error.hint)
                raise
            notes = job.warnings + [_with_keywords(warning) for warning in answer["warnings"]]
            if answer.get("compression") and not has_sharder and options["decompress"] is None:
                remedy = "pass decompress=True, or decompress=False if that is intended"
                notes.append(f"the input is compressed with {answer['compression']}, and the command gets it so ({remedy})")
            # A warning that is turned into an error discards the job.
            for warning in notes:
                warnings.warn(f"job {job.id}: {warning}", JobWarning, stacklevel=3)
        submitted = Job(self._transport, job.id)
        submitted._acknowledges = options["name"] is None and options["keep"] is None
        submitted._uploads = uploads
        return submitted

    @contextlib.contextmanager
    def _with_row_files(self, job: Job, sheet: Upload, shipped: Tree, uploads: Uploads) -> Iterator[Upload]:
        """Packs a sample sheet with the files that it names. The cluster parses the sheet, so that all clients read it alike."""
        files = job._transport.call("POST", f"{job_path(job.id)}/row-files", sheet)["files"]
        with pack_rows(b"".join(sheet.chunks()), files, shipped, uploads) as archive:
            yield Upload(archive, is_archive=True)

    def job(self, id: str) -> Job:
        """A job that exists, whoever started it."""
        return self._job(Job(self._transport, id)._status(self._transport.patient()))

    def jobs(self) -> list[Job]:
        """The jobs that the cluster has, whoever started them, oldest first."""
        return [self._job(status) for status in self._transport.patient().call("GET", "/v1/gathers")["gathers"]]

    def _job(self, status: Mapping[str, Any]) -> Job:
        return (MapJob if is_map(status) else Job)(self._transport, status["id"])

    def queue(self, name: str) -> Queue:
        return Queue(self._transport, name)

    def lock(self, name: str, *, ttl: float = 15, timeout: float | None = None) -> Lock:
        """A lock for `with`, which waits up to `timeout` seconds for it. It expires `ttl` seconds after its holder is lost."""
        return Lock(self._transport, name, ttl, timeout)
