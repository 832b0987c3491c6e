"""The keywords with which a job takes data from other jobs."""

from __future__ import annotations

import os
from typing import Any

from ._jobs import Job


def _id(job: Job | str) -> str:
    return job.id if isinstance(job, Job) else job


def take_fields(options: dict[str, Any], query: dict[str, str]) -> dict[str, object]:
    """The fields for a job's sources. The cluster cuts a source's data, so they take over those options from `options` and `query`."""
    files = options["file_from"]
    options["file_from"] = [_id(job) for job in ([files] if isinstance(files, Job | str) else files or ())] or None
    if options["from_job"] is None:
        return {}
    options["from_job"] = _id(options["from_job"])
    if given := [keyword for keyword in ("input", "args", "rows") if options[keyword] is not None]:
        raise ValueError(f"from_job cannot be combined with {given[0]}")
    patterns, options["shard_files"] = options["shard_files"], None
    fields: dict[str, object] = {"records": query.get("records"), "header": options["header"], "decompress": options["decompress"]}
    query.clear()
    if patterns is not None:
        listed = [patterns] if isinstance(patterns, str | os.PathLike) else list(patterns)
        if not listed:
            raise ValueError("shard_files needs a pattern")
        fields["fromFiles"] = [os.fspath(pattern) for pattern in listed]
    return fields
