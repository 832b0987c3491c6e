"""Runs Python functions and commands on a Coterie cluster, and uses its queues and locks.

with coterie.Executor() as pool:
    results = list(pool.map(score, rows))
"""

from ._cluster import Cluster, connect
from ._errors import CoterieError, JobFailed, JobWarning, LeaseLost, RemoteError, VersionWarning, WorkerCrashed
from ._executor import Executor
from ._job_logs import Checkpoint, LogChunk, PastAttempt, RunningShard
from ._jobs._job import Job
from ._locks import Lock
from ._pool import Pool
from ._queues import Queue, QueueCounts, QueuedJob
from ._reservations._reservation import Reservation
from ._results import ShardResult
from ._state import _observed

__version__ = "0.8.0"

__all__ = [
    "Checkpoint",
    "Cluster",
    "CoterieError",
    "Executor",
    "Job",
    "JobFailed",
    "JobWarning",
    "LeaseLost",
    "Lock",
    "LogChunk",
    "PastAttempt",
    "Pool",
    "Queue",
    "QueueCounts",
    "QueuedJob",
    "RemoteError",
    "Reservation",
    "RunningShard",
    "ShardResult",
    "VersionWarning",
    "WorkerCrashed",
    "connect",
]

if __name__ == "coterie":  # A worker loads this file under another name.
    _observed.start()
