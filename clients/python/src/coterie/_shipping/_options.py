"""The options that `Executor` and `Cluster.map` have in common."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from typing import TypedDict

from .._files import _here
from .._files._archive import StrPath
from .._jobs._job import job_fields


class WorkerOptions(TypedDict, total=False):
    """The docstring of `Executor` describes these options."""

    max_workers: int | None
    packages: Iterable[str]
    requirements: StrPath | Iterable[StrPath]
    image: str | None
    python: str | None
    workdir: StrPath | None
    files: Iterable[StrPath]
    here: bool | StrPath
    env: Mapping[str, str] | None
    initializer: Callable[..., object] | None
    initargs: Iterable[object]
    call_timeout: float | None
    on: Mapping[str, str] | None
    cpus: float | None
    gpus: int | None
    memory: int | None
    copies: int | None
    copy_files: bool


def check(options: WorkerOptions, returns_files: bool) -> None:
    if "checkpoint" in options:
        raise TypeError("calls have no checkpoint, because one worker runs many of them (run a program with Cluster.submit)")
    if unknown := sorted(options.keys() - WorkerOptions.__optional_keys__):
        raise TypeError(f"there is no option {unknown[0]}")
    for name in ("max_workers", "call_timeout", "cpus"):
        if isinstance(value := options.get(name), int | float) and value <= 0:
            raise ValueError(f"{name} must be greater than 0")
    if options.get("here") and (returns_files or options.get("workdir") is not None or options.get("files")):
        raise ValueError("with here, calls read and write the directory itself: leave out workdir, files, out and return_files")


def request_fields(options: WorkerOptions) -> dict[str, object]:
    """The fields of a job that say where and how its workers run."""
    keywords: dict[str, object] = {name: options.get(name) for name in ("image", "cpus", "memory", "copies", "copy_files")}
    fields = job_fields(keywords | {"on": options.get("on") or None, "parallel": options.get("max_workers")})
    here = options.get("here")
    # A strict job would end idle workers with their state. Its checks are for shell lines, and calls raise.
    fields["strict"] = False
    return fields | {"gpus": options.get("gpus") or None} | (_here.fields(here) if here else {})
