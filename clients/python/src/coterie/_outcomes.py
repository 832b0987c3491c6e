"""Turns what a worker reports into results, exceptions and warnings in the client."""

from __future__ import annotations

import contextlib
import linecache
import pickle
import re
import sys
import warnings
from concurrent.futures import Future
from typing import Any

from ._errors import JobWarning, RemoteError, RemoteTraceback, VersionWarning, WorkerCrashed
from ._protocol import Kind, Outcome, Raised, Reply

_FRAME_WITHOUT_SOURCE = re.compile(r'^  File "(?P<file>.+\.py|<ipython.*>)", line (?P<line>\d+), in .*\n(?!    )', re.MULTILINE)
#: In the set of what has been warned about, beside the names of packages.
_FILES = "discarded files"


def show_output(reply: Reply) -> None:
    for data, stream in ((reply.stdout, sys.stdout), (reply.stderr, sys.stderr)):
        if data and stream:
            # A closed pipe or a narrow encoding must not cost the results.
            with contextlib.suppress(OSError, ValueError):
                encoding = getattr(stream, "encoding", None) or "utf-8"
                stream.write(data.decode("utf-8", "replace").encode(encoding, "replace").decode(encoding))
                stream.flush()


def show_notes(notes: list[str], warned: set[str]) -> None:
    for note in notes:
        if note not in warned:
            warned.add(note)
            warnings.warn(note, JobWarning, stacklevel=1)


def check_versions(versions: dict[str, str], node: str, warned: set[str]) -> None:
    for name, theirs in versions.items():
        ours = getattr(sys.modules.get(name), "__dict__", {}).get("__version__", theirs)
        if ours != theirs and name not in warned:
            warned.add(name)
            message = f"{node} has {name} {theirs}, and this process has {ours}; if that matters, pass {_requirement(name)}"
            warnings.warn(message, VersionWarning, stacklevel=1)


def check_files(discarded: str, node: str, warned: set[str]) -> None:
    """Warns once for each executor."""
    if discarded and _FILES not in warned:
        warned.add(_FILES)
        message = f"calls on {node} wrote files that are not returned: {discarded} (return their content, or write to shared storage)"
        warnings.warn(message, JobWarning, stacklevel=1)


def _requirement(module: str) -> str:
    """The argument that gives the nodes a module in the version that is installed here."""
    from importlib import metadata

    names = metadata.packages_distributions().get(module)
    return f"requirements=['{names[0]}=={metadata.version(names[0])}']" if names else "requirements=, image= or workdir="


def settle(future: Future[Any], outcome: Outcome, node: str, call_timeout: float | None) -> None:
    if outcome.kind == Kind.VALUE:
        try:
            value = pickle.loads(outcome.payload)
        except Exception as error:
            problem = pickle.UnpicklingError(f"cannot unpickle the result from {node}: {error!r}")
            problem.__cause__ = error
            future.set_exception(problem)
        else:
            future.set_result(value)
    elif outcome.kind == Kind.RAISED:
        future.set_exception(_exception(pickle.loads(outcome.payload), node))
    elif outcome.kind == Kind.TIMED_OUT:
        future.set_exception(TimeoutError(f"the call ran on {node} for more than call_timeout={call_timeout} s, and was killed"))
    elif outcome.kind == Kind.TOO_LARGE:
        future.set_exception(ValueError("the pickled result exceeds 4 GiB: return less, or split the call"))
    else:
        future.set_exception(WorkerCrashed(outcome.payload.decode()))


def _exception(raised: Raised, node: str) -> BaseException:
    error: BaseException = RemoteError(raised.summary)
    with contextlib.suppress(Exception):
        if raised.exception is not None and isinstance(original := pickle.loads(raised.exception), BaseException):
            error = original
    if raised.missing_module and isinstance(error, ModuleNotFoundError):
        error.msg = f"{error} on {node} (pass {_requirement(raised.missing_module.partition('.')[0])})"
    # A frozen dataclass refuses an ordinary assignment.
    BaseException.__setattr__(error, "__cause__", RemoteTraceback(_FRAME_WITHOUT_SOURCE.sub(_add_source, raised.traceback)))
    return error


def _add_source(frame: re.Match[str]) -> str:
    """The node does not have the source of a script or a notebook, but this process does."""
    line = linecache.getline(frame["file"], int(frame["line"])).strip()
    return f"{frame[0]}    {line}\n" if line else frame[0]
