"""Turns what a worker reports into results, exceptions and warnings in the client."""

from __future__ import annotations

import contextlib
import linecache
import pickle
import re
import sys
import warnings
from collections.abc import Callable, Iterable
from concurrent.futures import Future
from typing import Any

from . import _unshipped
from ._distributions import installed
from ._errors import JobWarning, RemoteError, RemoteTraceback, VersionWarning, WorkerCrashed
from ._printing import Printer
from ._protocol import DIRECTORY, Kind, News, Outcome, Raised, Reply

_FRAME_WITHOUT_SOURCE = re.compile(r'^  File "(?P<file>.+\.py|<ipython.*>)", line (?P<line>\d+), in .*\n(?!    )', re.MULTILINE)
#: In the set of what has been warned about, beside the names of packages.
_FILES, _TEMPORARY_FILES = "discarded files", "temporary files"
_MISSED, _KEPT = "missed files", "removed files"
_NAMED_CHANGES = 5
_REMEDIES = "if calls need them, repeat them in an initializer=, or make them at the top of the script and pass a spawn mp_context="


def show(reply: Reply, node: str, printer: Printer, warned: set[str]) -> None:
    """What the calls have printed and logged, and the worker's warnings."""
    printer.show_reply(reply)
    if reply.news.temporary_files and _TEMPORARY_FILES not in warned:
        warned.add(_TEMPORARY_FILES)
        problem = f"calls on {node} left files in a temporary folder that only their worker has: {reply.news.temporary_files}"
        warnings.warn(f"{problem} (to get them, write to relative paths and pass out= or return_files=)", JobWarning, stacklevel=1)
    if _MISSED not in warned and (note := _unshipped.missed(reply.news.looks)):
        warned.add(_MISSED)
        warnings.warn(note, JobWarning, stacklevel=1)
    if _KEPT not in warned and (note := _unshipped.kept(reply.news.removed)):
        warned.add(_KEPT)
        warnings.warn(note, JobWarning, stacklevel=1)
    if lost := [name for name in reply.news.lost if f"{name} is lost" not in warned]:
        warned.update(f"{name} is lost" for name in lost)
        names = ", ".join(lost[:_NAMED_CHANGES] + ["…"] * (len(lost) > _NAMED_CHANGES))
        warnings.warn(f"workers import your modules afresh, and lack the changes to {names}: {_REMEDIES}", JobWarning, stacklevel=1)
    show_notes(reply.news.notes, warned)
    _check_versions(reply.news, node, warned)


def show_notes(notes: Iterable[str], warned: set[str]) -> None:
    for note in notes:
        if note not in warned:
            warned.add(note)
            warnings.warn(note, JobWarning, stacklevel=1)


def _check_versions(news: News, node: str, warned: set[str]) -> None:
    if not news.versions and not news.distributions:
        return
    pins = {name: owners[0] for name, owners in installed().by_module.items()}
    loaded = {name: getattr(sys.modules.get(name), "__dict__", {}).get("__version__") for name in news.versions}
    pairs = [(name, loaded[name], theirs) for name, theirs in news.versions.items()]
    pairs += [(name, pins[name].version, theirs) for name, theirs in news.distributions.items() if name in pins]
    for name, ours, theirs in pairs:
        if ours and ours != theirs and name not in warned:
            warned.add(name)
            remedy = f"requirements=[{pins[name].pin!r}]" if name in pins else "requirements=, image= or workdir="
            message = f"{node} has {name} {theirs}, and this process has {ours}; if that matters, pass {remedy}"
            warnings.warn(message, VersionWarning, stacklevel=1)


def check_files(discarded: str, node: str, remedy: str, warned: set[str]) -> None:
    """Warns once for each executor. What a shipped package writes into its own folder is no result."""
    discarded = ", ".join(name for name in discarded.split(", ") if not name.lstrip('"').startswith(f"{DIRECTORY}/"))
    if discarded and _FILES not in warned:
        warned.add(_FILES)
        warnings.warn(f"calls on {node} wrote files that are not returned: {discarded} ({remedy})", JobWarning, stacklevel=1)


def load(payload: bytes, node: str) -> object:
    try:
        return pickle.loads(payload)
    except Exception as error:
        raise pickle.UnpicklingError(f"cannot unpickle the result from {node}: {error!r}") from error


def settle(future: Future[Any], outcome: Outcome, node: str, call_timeout: float | None, remedy: Callable[[str], str]) -> None:
    """`remedy` says how to provide a module."""
    if outcome.kind == Kind.VALUE:
        try:
            value = load(outcome.payload, node)
        except pickle.UnpicklingError as error:
            future.set_exception(error)
        else:
            future.set_result(value)
    elif outcome.kind == Kind.RAISED:
        future.set_exception(_exception(pickle.loads(outcome.payload), node, remedy))
    elif outcome.kind == Kind.TIMED_OUT:
        future.set_exception(TimeoutError(f"the call ran on {node} for more than call_timeout={call_timeout} s, and was killed"))
    elif outcome.kind == Kind.TOO_LARGE:
        future.set_exception(ValueError("the pickled result and the files exceed 4 GiB: return less, or split the call"))
    else:
        future.set_exception(WorkerCrashed(outcome.payload.decode()))


def _exception(raised: Raised, node: str, remedy: Callable[[str], str]) -> BaseException:
    error: BaseException = RemoteError(raised.summary)
    with contextlib.suppress(Exception):
        if raised.exception is not None and isinstance(original := pickle.loads(raised.exception), BaseException):
            error = original
    if raised.missing_module and isinstance(error, ModuleNotFoundError):
        error.msg = f"{error} on {node} ({remedy(raised.missing_module.partition('.')[0])})"
    # A frozen dataclass refuses an ordinary assignment.
    BaseException.__setattr__(error, "__cause__", RemoteTraceback(_FRAME_WITHOUT_SOURCE.sub(_add_source, raised.traceback)))
    return error


def _add_source(frame: re.Match[str]) -> str:
    """The node does not have the source of a script or a notebook, but this process does."""
    line = linecache.getline(frame["file"], int(frame["line"])).strip()
    return f"{frame[0]}    {line}\n" if line else frame[0]
