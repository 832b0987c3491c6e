"""The keywords with which a job takes data from other jobs."""

from __future__ import annotations

import os
from typing import Any

from .._limits import LIST_ITEMS, SOURCES
from ._job import Job


def _id(job: Job | str) -> str:
    return job.id if isinstance(job, Job) else job


def source_ids(options: dict[str, Any]) -> list[str]:
    """The jobs that the options name, after `take_fields`."""
    ids = [id for keyword in ("file_from", "each", "after") for id in options[keyword] or ()]
    return [*ids, *filter(None, [options["from_job"]])]


def take_fields(options: dict[str, Any], query: dict[str, str]) -> dict[str, object]:
    """Returns the request's fields for `from_job`. The cluster cuts that data, so the options for cutting leave `options` and `query`."""
    if options["each"] is not None and not options["each"]:
        raise ValueError("each needs a job")
    for keyword in ("file_from", "each", "after"):
        jobs = options[keyword]
        options[keyword] = list(map(_id, SOURCES.within([jobs] if isinstance(jobs, Job | str) else jobs or (), keyword))) or None
    if options["each"] and options["input"] is not None:
        raise ValueError("each cannot be combined with input")
    if options["from_job"] is None:
        return {}
    options["from_job"] = _id(options["from_job"])
    if given := [keyword for keyword in ("input", "args", "rows") if options[keyword] is not None]:
        raise ValueError(f"from_job cannot be combined with {given[0]}")
    patterns, options["shard_files"] = options["shard_files"], None
    fields: dict[str, object] = {"records": query.get("records"), "header": options["header"], "decompress": options["decompress"]}
    query.clear()
    if patterns is not None:
        listed = [patterns] if isinstance(patterns, str | os.PathLike) else list(LIST_ITEMS.within(patterns, "shard_files"))
        if not listed:
            raise ValueError("shard_files needs a pattern")
        fields["fromFiles"] = [os.fspath(pattern) for pattern in listed]
    return fields
