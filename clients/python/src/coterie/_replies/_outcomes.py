"""Turns what a worker reports into results, exceptions and warnings in the client."""

from __future__ import annotations

import contextlib
import linecache
import os
import pickle
import re
import sys
from collections.abc import Callable, Iterable
from typing import Any

from .._errors import JobWarning, RemoteError, RemoteTraceback, VersionWarning, WorkerCrashed
from .._files._distributions import installed
from .._protocol import DIRECTORY, Bytes, Kind, News, Outcome, Raised, Reply
from .._state._generators import DRAWN
from . import _unshipped
from ._notices import warn
from ._printing import Printer

_FRAME_WITHOUT_SOURCE = re.compile(r'^  File "(?P<file>.+\.py|<ipython.*>)", line (?P<line>\d+), in .*\n(?!    )', re.MULTILINE)


def _warn_once(key: str, message: str | None, warned: set[str]) -> None:
    if message and key not in warned:
        warned.add(key)
        warn(JobWarning(message))


def show(reply: Reply, node: str, printer: Printer, warned: set[str]) -> None:
    """Shows what the calls have printed and logged, and the worker's warnings. `warned` records those that are not repeated."""
    printer.show_reply(reply)
    if files := reply.news.temporary_files:
        problem = f"calls on {node} left files in a temporary folder that only their worker has: {files}"
        _warn_once("temporary files", f"{problem} (to get them, write to relative paths and pass out= or return_files=)", warned)
    if "missed files" not in warned:  # The search is costly.
        _warn_once("missed files", _unshipped.missed(reply.news.looks), warned)
    _warn_once("removed files", _unshipped.kept(reply.news.removed), warned)
    show_notes([f"the workers lacked the client's change to {name}" for name in reply.news.lost], warned)
    show_notes(reply.news.notes, warned)
    _check_versions(reply.news, node, warned)


def show_notes(notes: Iterable[str], warned: set[str]) -> None:
    for note in notes:
        if note.startswith(DRAWN) and (first := f"one worker: {note}") not in warned:
            warned.add(first)
        else:
            _warn_once(note, note, warned)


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
            warn(VersionWarning(message))


def check_files(discarded: str, node: str, remedy: str, warned: set[str], is_unshipped: Callable[[str], bool] = os.path.isfile) -> None:
    """Warns of the files that calls have written in vain. `discarded` is the leaf's list, and `remedy` says how to get them.

    That remedy is withheld if this process has such a file and the worker did not, because the call's version would replace it.
    """
    # What a shipped package writes into its own folder is no result.
    names = [name for name in discarded.split(", ") if name and not name.lstrip('"').startswith(f"{DIRECTORY}/")]
    paths = (re.sub(r'^"|"?( and \d+ more)?$', "", name) for name in re.findall(r'"(?:\\.|[^"])*"|[^, ][^,]*', discarded))
    problem = f"calls on {node} wrote files that are not returned: {', '.join(names)}"
    if names and (own := next(filter(is_unshipped, paths), None)):
        _warn_once("unshipped files", f"{problem} (you have your own {own}, which workers get only if you ship it with files=)", warned)
    elif names:
        _warn_once("discarded files", f"{problem} ({remedy})", warned)


def load(payload: Bytes, node: str) -> object:
    try:
        return pickle.loads(payload)
    except Exception as error:
        raise pickle.UnpicklingError(f"cannot unpickle the result from {node}: {error!r}") from error


def results(outcomes: list[Outcome], node: str, call_timeout: float | None, remedy: Callable[[str], str]) -> list[tuple[bool, Any]]:
    """Whether each call has succeeded, and its value or exception. `remedy` says how to provide a module."""
    found: list[tuple[bool, Any]] = []
    for kind, _, payload in outcomes:
        if kind == Kind.VALUE:
            try:
                found.append((True, load(payload, node)))
            except pickle.UnpicklingError as error:
                found.append((False, error))
        elif kind == Kind.RAISED:
            found.append((False, _exception(pickle.loads(payload), node, remedy)))
        elif kind == Kind.TIMED_OUT:
            found.append((False, TimeoutError(f"the call ran on {node} for more than call_timeout={call_timeout} s, and was killed")))
        elif kind == Kind.TOO_LARGE:
            limit = "4 GiB, or 56 MiB below feature level 8"
            found.append((False, ValueError(f"the pickled result and the files exceed {limit}: return less, or split the call")))
        else:
            found.append((False, WorkerCrashed(str(payload, "utf-8", "replace"))))
    return found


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
