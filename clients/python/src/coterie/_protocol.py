"""The messages between an executor and its workers. A batch is one shard of a scatter job, and a reply is that shard's result.

Both sides run the same copy of this file, because the client ships it with each job.
"""

from __future__ import annotations

import contextlib
import enum
import io
import os
import pickle
import struct
from collections.abc import Callable, Mapping, Sequence
from importlib.machinery import EXTENSION_SUFFIXES
from typing import Any, NamedTuple, cast

#: Where the client's own files are in a leaf's working directory.
DIRECTORY = ".coterie"
INITIALIZER = f"{DIRECTORY}/initializer"
SETTINGS = f"{DIRECTORY}/settings"
START = f"{DIRECTORY}/start"
LIBRARY = f"{DIRECTORY}/lib"
SITE = f"{DIRECTORY}/site"
#: The client's Python, if it is shipped, and the script that starts it.
PREFIX = f"{DIRECTORY}/prefix"
INTERPRETER = f"{PREFIX}/start-python"
VALUES = f"{DIRECTORY}/values"
#: In a cached map: the values of the items in one file, and a pickle of the offset and size of each, by its digest.
ITEM_VALUES = f"{VALUES}/items"
ITEM_INDEX = f"{VALUES}/index"
#: In a durable map: names of the project's files that are not shipped, separated by null bytes.
UNSHIPPED = f"{DIRECTORY}/unshipped"
SHIP = "ship it with files=, or with workdir= unless git ignores it, and use a relative path within the working directory"
#: A shell expression for the folder of the shipped files. With `here`, that is not the working directory.
FILES = '"${COTERIE_FILES:-.}"'
LEAF = f"exec sh {FILES}/{DIRECTORY}/worker"
#: This folder exists only in a pod with a file system and process ids of its own.
POD_PROGRAMS = "/run/coterie/bin"
#: A mount point if the shipped files are in an overlay.
POD_FILES = "/run/coterie/job"

#: A worker that cannot run on its node writes this and the reason, and exits with the code that moves a shard to another node.
UNFIT = "coterie: this node cannot run the calls: "
UNFIT_EXIT = 75
#: With the same code, a worker writes this and a program's name if a call has missed that.
NO_PROGRAM = "coterie: this node lacks the program "
#: Begins the reason if the node has no Python of the client's version.
NO_PYTHON = "this client runs"

#: The most bytes of calls or outcomes in one frame of a stream leaf. Its limit of 64 MiB also has to hold printed text.
STREAM_BYTES = 56 << 20
#: The most bytes of outcomes and files in a reply that is written in pieces. A result's limit of 4 GiB also has to hold printed text.
REPLY_BYTES = (4 << 30) - (16 << 20)
#: How much of a batch's standard output, and of its standard error, is kept.
PRINTED_BYTES = 1 << 20
#: Further log records of a batch go to its standard error.
RECORD_BYTES = 4 << 20
#: A slower call is sent only when a worker is free for it, so that it can be cancelled until it begins.
SLOW_SECONDS = 1.0

FRAME = struct.Struct(">I")
_OUTCOME = struct.Struct(">BdQ")

Bytes = bytes | memoryview


class OutOfBand(NamedTuple):
    """Stands for a value that is the next buffer of a pickle, such as the memory of an array."""

    digest: str


class Location(NamedTuple):
    """Where a value is in a pack: see `_delivery`."""

    pack: str
    offset: int
    size: int


#: A pickle as a worker gets it: whole, or in pieces of which the large ones are digests.
Received = bytes | tuple[bytes | str | OutOfBand, ...]


class Platform(NamedTuple):
    #: The ending of extension modules, which names the interpreter, the processor and the kind of C library.
    suffix: str
    glibc: tuple[int, ...]

    @staticmethod
    def here() -> Platform:
        glibc: tuple[int, ...] = ()
        with contextlib.suppress(AttributeError, ValueError, OSError):
            glibc = tuple(map(int, (os.confstr("CS_GNU_LIBC_VERSION") or "").removeprefix("glibc ").split(".")[:2]))
        return Platform(EXTENSION_SUFFIXES[0], glibc)

    def runs(self, needed: Platform) -> bool:
        return self.suffix == needed.suffix and self.glibc >= needed.glibc

    def __str__(self) -> str:
        return self.suffix.rpartition(".")[0].lstrip(".") + (f" with glibc {'.'.join(map(str, self.glibc))}" if self.glibc else "")


class Manifest(NamedTuple):
    """The client's installed packages."""

    #: For each top-level module, the metadata folders of its distributions, whose names include the versions.
    infos: dict[str, list[str]] = {}
    #: The modules that the client ships if a worker asks.
    offered: Sequence[str] = ()
    #: The platform that the shipped packages need, and the advice for nodes that lack it.
    platform: Platform | None = None
    remedy: str = ""


class Change(NamedTuple):
    """A global of one of the user's modules, or an attribute of it, that has changed in the client since the import."""

    module: str
    path: tuple[str, ...]
    #: Which field of the value's `Mark` is compared, and what that field was at submission. An empty one equals no worker's.
    field: str = "state"
    now: bytes = b""
    #: The token of a namespace, and definitions with their buffers that put the value there under `name`. If None, see `problem`.
    value: tuple[int, bytes, list[bytes]] | None = None
    problem: str = ""
    #: The other modules whose import uses the global.
    readers: Sequence[str] = ()

    @property
    def name(self) -> str:
        return ".".join((self.module, *self.path))


class Reach(NamedTuple):
    """What the code of the calls so far refers to, as far as workers may have it differently than the client."""

    #: The top-level modules that have a `Change`.
    modules: Sequence[str] = ()
    #: The environment variables that workers do not get.
    variables: Sequence[str] = ()
    #: The names of the script's globals, if the code looks up any by name.
    script_globals: Sequence[str] = ()


class Start(NamedTuple):
    """What all workers of a job are told."""

    variables: dict[str, str] = {}
    log_levels: dict[str, int] = {}
    #: The outermost loggers that have handlers in the client.
    loggers: Sequence[str] = ()
    manifest: Manifest = Manifest()
    returns_files: bool = False
    #: No client attends to the job, so a call that fails has to fail its shard.
    is_durable: bool = False
    #: The client's absolute paths of the folder that receives files, and of those of its project.
    out: Sequence[str] = ()
    folders: Sequence[str] = ()
    #: The shared directory in which calls run, and the paths that the shipped modules have in it, by those of their copies.
    here: str | None = None
    originals: dict[str, str] = {}
    #: Arguments of `warnings.filterwarnings` and `numpy.seterr`.
    warning_filters: Sequence[tuple[object, ...]] = ()
    numpy_errors: dict[str, str] = {}
    #: The script's "module" or "path", if it has one. None unless workers import it.
    script: dict[str, str] | None = None
    #: A process is replaced after this many calls.
    calls_per_process: int | None = None
    #: The client's folder that corresponds to the working directory, and its folders that correspond to `LIBRARY`.
    project: str | None = None
    libraries: Sequence[str] = ()
    changes: Sequence[Change] = ()
    #: The inodes of `out` and `folders`, by which a worker tells a shared folder from another at the same path.
    inodes: dict[str, int] = {}
    decimal_contexts: dict[str, dict[str, Any]] = {}
    reach: Reach = Reach()
    #: The tokens of the script's classes whose `__init_subclass__` or metaclass had run when the state of the modules was taken.
    #: None stands for all, as in a durable map, whose cache must not depend on classes that no call uses.
    known_classes: Sequence[int] | None = None


class Setting(NamedTuple):
    """An attribute of a module that a worker sets before its initializer runs."""

    module: str
    path: tuple[str, ...]
    value: bytes
    #: Whether the worker refills its own container, to which other objects may refer, instead of replacing it.
    is_in_place: bool


class Batch(NamedTuple):
    #: For each call, three pickles that arrive as `Received`: the globals and classes that it cannot import, its callable, and
    #: `(args, kwargs)`, which may refer to objects in the callable. Without any calls, the worker only checks `modules`.
    calls: list[tuple[Any, Any, Any]]
    #: No call starts after this many seconds. The client sends the others again, so that idle workers get them.
    budget: float
    call_timeout: float | None
    #: The most bytes of outcomes that the reply can hold.
    room: int
    #: Large values by digest, except those among the job's files.
    values: Mapping[str, bytes | Location] = {}
    #: The file of each pack. The worker fills this in for its child.
    paths: dict[str, str] = {}
    #: Installed top-level modules that the worker must have before a call starts.
    modules: Sequence[str] = ()
    #: Numbers the forecast that the calls are quick, on which the batch was sent ahead. A worker that has met a slow call in such a
    #: batch starts no other of the same forecast. The client sends their calls again, unless they have been abandoned meanwhile.
    forecast: int | None = None
    #: Decides the id of a process that the worker starts for this batch.
    ticket: int | None = None
    #: Changes with each loop of joblib that takes over the workers. They then drop their copies of the script's globals.
    loop: int = 0
    #: Whether a worker that is slow to start gives the calls back, so that another one can run them. It goes on starting.
    may_return: bool = False
    #: Continues `Start.reach`. None while it is empty.
    reach: Reach | None = None
    #: The programs that other nodes have. If a call misses one, the worker passes the batch on.
    programs: Sequence[str] = ()


class Kind(enum.IntEnum):
    """What the payload of an outcome is."""

    VALUE = 0  # the pickled result
    RAISED = 1  # a pickled `Raised`
    CRASHED = 2  # how the process ended, as text
    TIMED_OUT = 3  # nothing
    TOO_LARGE = 4  # nothing
    NEEDS_PACKAGES = 5  # a pickled `Needs`
    NEEDS_VALUES = 6  # as text: the name of a missing pack, a space, and the reason
    TOO_MANY_FILES = 7  # nothing: the files of the whole batch do not fit
    NEEDS_PROGRAM = 8  # that of `RAISED`. Only the client gives this kind, if another node has the program


class Outcome(NamedTuple):
    kind: int
    seconds: float
    payload: Bytes

    @property
    def text(self) -> str:
        return str(self.payload, "utf-8", "replace")

    def encode(self) -> bytes:
        return b"".join(encode_outcome(self.kind, self.seconds, [self.payload]))


def encode_outcome(kind: int, seconds: float, payload: Sequence[Bytes]) -> list[Bytes]:
    """Copies the parts of a payload only if it has one, and that is small."""
    head = _OUTCOME.pack(kind, seconds, sum(map(len, payload)))
    return [head + payload[0]] if len(payload) == 1 and len(payload[0]) <= PRINTED_BYTES else [head, *payload]


class Raised(NamedTuple):
    summary: str
    traceback: str
    #: None if the exception cannot be pickled.
    exception: bytes | None
    missing_module: str | None
    missing_program: str | None = None


class Needs(NamedTuple):
    modules: list[str]
    platform: Platform
    #: The import was not foreseen, and has ended the call.
    has_interrupted: bool


class File(NamedTuple):
    path: str
    is_executable: bool
    data: bytes


class Look(NamedTuple):
    """What a call has seen of the client's project."""

    #: The path in the client.
    path: str
    #: A pattern below `path`, and its matches in the worker. Without one, the worker lacks `path` itself.
    pattern: str = ""
    found: Sequence[str] = ()

    @property
    def must_be_whole(self) -> bool:
        """Code picks from the entries of a folder, so the part that the user has shipped may be all that it needs."""
        return not (self.pattern == "*" and self.found)

    @staticmethod
    def describe_miss(subject: str, path: str) -> str:
        return f"{subject} has listed files, and missed {path}, which its worker does not have: {SHIP}"


#: What calls have done with files: "list", "read" or "remove", the `Look`, the calls' places in their batch, and the worker's time.
#: The initializer has the place -1. It is a plain tuple, because releases that read a stored reply may not know another class.
Use = tuple[str, Look, Sequence[int], float]


class News(NamedTuple):
    """What a worker has noticed since its last reply."""

    #: The `__version__` of each package that it has imported.
    versions: dict[str, str] = {}
    #: By module, the version of each imported distribution that is not the client's.
    distributions: dict[str, str] = {}
    #: Warnings for the client.
    notes: Sequence[str] = ()
    #: Some of the files that calls have left in the pod's own temporary folders.
    temporary_files: str = ""
    #: The process has run its `Start.calls_per_process`, and exits.
    is_spent: bool = False
    has_used_ticket: bool = False
    looks: Sequence[Look] = ()
    #: The client's paths of what calls have removed or renamed.
    removed: Sequence[str] = ()
    #: Only in the stored replies of earlier releases: the names of the changes to modules that had not arrived.
    lost: Sequence[str] = ()
    #: The part of the outcomes' time before their calls began, and the part of that for unpickling callables and arguments.
    load_seconds: float = 0
    copy_seconds: float = 0
    uses: Sequence[Use] = ()


class Reply(NamedTuple):
    """A worker's answer to a batch. Durable jobs store replies, and other releases read them: see `encode_stored`."""

    #: The encoded outcomes of the first calls of the batch. The others have not started.
    outcomes: Bytes
    stdout: bytes
    stderr: bytes
    records: bytes
    news: News
    files: list[File]
    worker: str
    #: Names this run of the batch.
    batch: str
    #: The sizes of `stdout`, `stderr` and `records` before they were cut to their ends.
    printed: tuple[int, ...]


def encode(message: Batch | Needs | News | Raised | Reply | Start) -> bytes:
    return pickle.dumps(message, pickle.HIGHEST_PROTOCOL)


def encode_reply(reply: Reply) -> list[Bytes]:
    """For an executor. The outcomes follow the pickle, so that neither side copies a large result."""
    return [encode(reply._replace(outcomes=b"")), reply.outcomes]


def decode_reply(data: bytes) -> Reply:
    reply: Reply = pickle.load(file := io.BytesIO(data))
    return reply._replace(outcomes=memoryview(data)[file.tell() :])


class Deferred:
    """Unpickles as the result of a call."""

    def __init__(self, function: Callable[..., object], *args: object) -> None:
        self._reduced = function, args

    def __reduce__(self) -> tuple[object, ...]:
        return self._reduced


def encode_stored(reply: Reply) -> bytes:
    """For a durable job. The later fields of `News` follow by name in a second pickle, so that a reader can skip those that it lacks."""
    later: dict[str, object] = {"looks": reply.news.looks, "removed": reply.news.removed, "lost": reply.news.lost}
    later["uses"] = tuple(use for use in reply.news.uses if use[0] == "list")
    earlier = Deferred(News, reply.news.versions, reply.news.distributions, reply.news.notes, reply.news.temporary_files)
    return encode(reply._replace(news=cast(News, earlier))) + pickle.dumps(later, pickle.HIGHEST_PROTOCOL)


def decode_stored(data: bytes) -> Reply:
    file = io.BytesIO(data)
    reply: Reply = pickle.load(file)
    later = pickle.load(file) if file.tell() < len(data) else {}
    return reply._replace(news=reply.news._replace(**{name: later[name] for name in later.keys() & News._fields}))


def decode_outcomes(data: Bytes) -> list[Outcome]:
    """Ignores an incomplete outcome at the end, which a killed process may leave."""
    outcomes, start = [], 0
    while start + _OUTCOME.size <= len(data):
        kind, seconds, size = _OUTCOME.unpack_from(data, start)
        start += _OUTCOME.size + size
        if start <= len(data):
            outcomes.append(Outcome(kind, seconds, data[start - size : start]))
    return outcomes
