"""Generates the keywords of the Python client's `Cluster.submit`, `Job.retry` and `Job.update`."""

import re
import textwrap

from . import kinds
from .job_options import BY_NAME, DEFAULT_SHARDERS, RETRY_OPTIONS, UPDATE_OPTIONS
from .schema import As, Client, Option, Retry, Via
from .text import NOTICE, applied, declared, form, help_text, indented, quoted, retry_help

HTTP, PYTHON = Client.HTTP, Client.PYTHON


def parameter(option: Option) -> str:
    type = form(option, PYTHON).type
    declarations = {kinds.SWITCH: "bool = False", kinds.FILES: f"{type} = ()"}
    return f"{option.name_in(PYTHON)}: " + declarations.get(option.kind_in(PYTHON), f"{type} | None = None")


def http_field(option: Option) -> str:
    return f"{quoted(option.name_in(PYTHON))}: ({quoted(option.name_in(HTTP))}, lambda value: {applied(form(option, PYTHON).conversion, 'value').replace('@', option.name_in(PYTHON))}),"


def http_parameter(option: Option) -> str:
    """The form `records=lines:N` gives the parameter `records` and the template `lines:{}`."""
    name, _, template = option.name_in(HTTP).partition("=")
    template = re.sub("[A-Z]+$|^1$", "{:d}" if form(option, PYTHON).type in ("int", "bool") else "{}", template)
    return f"{quoted(option.name_in(PYTHON))}: ({quoted(name)}, {quoted(template)}),"


def retry_field(retry: Retry) -> str:
    option = BY_NAME[retry.option]
    value = "value" if option.kind is kinds.SWITCH else applied(form(option, PYTHON).conversion, "value")
    value += " if value else None" * retry.is_limit(option)
    return f"{quoted(option.name_in(PYTHON))}: ({quoted(option.name_in(HTTP))}, lambda value: {value}),"


def parameters(options: list[Retry]) -> str:
    named = (BY_NAME[retry.option] for retry in options)
    return indented((f"{option.name_in(PYTHON)}: {form(option, PYTHON).type} | None = None," for option in named), 2)


def descriptions(options: list[Retry]) -> str:
    return indented((f"{BY_NAME[retry.option].name_in(PYTHON)}: {retry_help(retry, PYTHON)}" for retry in options), 2)


def entries(options: list[Retry]) -> str:
    names = (BY_NAME[retry.option].name_in(PYTHON) for retry in options)
    return indented((f"{quoted(name)}: {name}," for name in names), 3)


def retrier() -> str:
    return f'''#: The same as `FIELDS`, for the requests that retry and update a job.
RETRY_FIELDS: dict[str, tuple[str, Callable[[Any], object]]] = {{
{indented(map(retry_field, RETRY_OPTIONS), 1)}
}}


class Retrier(abc.ABC):
    id: str

    def retry(
        self,
        command: str | Callable[..., object] | None = None,
        *,
        merge: str | None = None,
        workdir: StrPath | None = None,
        files: Iterable[StrPath] = (),
{parameters(RETRY_OPTIONS)}
        checkpoints: Literal["keep", "drop"] | None = None,
    ) -> None:
        """Runs the shards that have no result again, optionally with a corrected command or other settings.

        `workdir` and `files` replace all files of the job. With `merge` alone, a job that succeeded runs only its merge.
        For a job of `Cluster.map`, `command` is a corrected function, which brings its globals, modules and packages.

{descriptions(RETRY_OPTIONS)}
        checkpoints: Whether shards continue from their checkpoints. A retry that changes what they run must say so.
        """
        notes = self._retry(command, merge, workdir, files, checkpoints, {{
{entries(RETRY_OPTIONS)}
        }})
        for note in notes:
            warnings.warn(f"job {{self.id}}: {{note}}", JobWarning, stacklevel=2)

    def update(
        self,
        *,
        parallel: int | Literal["all"] | None = None,
{parameters(UPDATE_OPTIONS)}
    ) -> None:
        """Changes a running job without ending a shard.

        parallel: The most shards that run at once. 0 holds the job, and "all" removes the cap.
{descriptions(UPDATE_OPTIONS)}
        """
        self._update(parallel, {{
{entries(UPDATE_OPTIONS)}
        }})

    @abc.abstractmethod
    def _retry(
        self, command: str | Callable[..., object] | None, merge: str | None, workdir: StrPath | None, files: Iterable[StrPath],
        checkpoints: str | None, changes: dict[str, Any],
    ) -> list[str]:
        """Returns the warnings."""

    @abc.abstractmethod
    def _update(self, parallel: int | str | None, changes: dict[str, Any]) -> None: ...
'''


def submit() -> str:
    options = declared(PYTHON)
    plain = [option for option in options if not option.kind_in(PYTHON).is_local]
    sharders = [BY_NAME[name].name_in(PYTHON) for name in ("lines", "shards", "bytes", "index", "args", "shardFiles", "rows", "grid", "each")]
    default = DEFAULT_SHARDERS[PYTHON]
    keywords = [
        line for option in options for line in textwrap.wrap(f"{option.name_in(PYTHON)}: {help_text(option, PYTHON)}", 124, subsequent_indent="    ")
    ]
    return f'''# {NOTICE}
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
    return None if seconds is None else f"{{milliseconds(seconds)}}ms"


#: For each keyword, its field in the request that creates the job, and its conversion.
FIELDS: dict[str, tuple[str, Callable[[Any], object]]] = {{
{indented((http_field(option) for option in plain if isinstance(option.http, As)), 1)}
}}
#: For each keyword, its parameter in the request with the input, and a template for the value.
INPUT_PARAMETERS: dict[str, tuple[str, str]] = {{
{indented((http_parameter(option) for option in plain if isinstance(option.http, Via)), 1)}
}}
SHARDERS = ({", ".join(map(quoted, sharders))})
#: The sharder and its value, if none is given.
DEFAULT_WITH_INPUT, DEFAULT_WITHOUT_INPUT = {default.with_input!r}, {default.without_input!r}


class Submitter(abc.ABC):
    def submit(
        self,
        command: str,
        *,
{indented((parameter(option) + "," for option in options), 2)}
    ) -> Job:
        """Starts a shell command as a scatter job, and returns once the cluster has stored its files and input.

        The command runs once, or for each shard that one of `{"`, `".join(sharders)}` makes.
        Times are in seconds, and sizes in bytes. Without `name` and `keep`, the cluster may remove results that have been read completely.

{indented(keywords, 2)}
        """
        return self._submit(command, {{
{indented((f"{quoted(option.name_in(PYTHON))}: {option.name_in(PYTHON)}," for option in options), 3)}
        }})

    @abc.abstractmethod
    def _submit(self, command: str, options: dict[str, Any]) -> Job: ...


{retrier()}'''


FILES = {"clients/python/src/coterie/_jobs/_keywords.py": submit}
