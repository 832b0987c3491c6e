# Generated from codegen/limits.py by `python3 -m codegen`. Do not edit.
"""The limits that the client checks before it collects or sends anything."""

from ._limit import Limit

SHARDS = Limit(1_000_000, "shards of a job", "split the work into several jobs")
SOURCES = Limit(64, "earlier jobs in one option of a job", "")
SHIPPED_FILES = Limit(1_000_000, "files that a job ships", "")
BATCH_JOBS = Limit(1_024, "jobs in one reserve or HTTP request", "send them in several batches")
LIST_ITEMS = Limit(64, "items of a job's option over HTTP", "")
