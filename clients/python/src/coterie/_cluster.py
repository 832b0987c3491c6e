"""The connection to a cluster, from which jobs, queues and locks are reached."""

from __future__ import annotations

import warnings
from collections.abc import Iterable, Mapping, Sequence

from . import _discovery
from ._archive import StrPath, project_tree
from ._errors import JobWarning
from ._jobs import Job, duration, job_path, opening, placement
from ._locks import Lock
from ._queues import Queue
from ._transport import Transport
from ._upload import Input, upload_of


def connect(
    cluster: str | Sequence[str] | None = None, *, token: str | None = None, ca: StrPath | None = None, timeout: float = 30
) -> Cluster:
    """Connects to the cluster of `coterie up` or `coterie login`, to the one with this name, or to these URLs.

    `ca` is the file with the cluster's certificate authority. A request fails if no node has served it for `timeout` seconds.
    """
    transport = Transport(_discovery.find(cluster, token, ca), timeout)
    try:
        transport.learn_members()
    except BaseException:
        transport.close()
        raise
    return Cluster(transport)


class Cluster:
    """Made by `connect`. Threads and forked processes can share it, and it fails over between nodes."""

    def __init__(self, transport: Transport) -> None:
        self._transport = transport

    def __repr__(self) -> str:
        return f"<coterie.Cluster {self.url}>"

    def __enter__(self) -> Cluster:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    @property
    def url(self) -> str:
        """The node that gets the next request."""
        return self._transport.url

    def close(self) -> None:
        """Closes the connections. Jobs continue."""
        self._transport.close()

    def submit(
        self,
        command: str,
        *,
        input: Input | None = None,
        lines: int | None = None,
        shards: int | None = None,
        args: Iterable[object] | None = None,
        grid: Sequence[str] | None = None,
        index: int | None = None,
        decompress: bool | None = None,
        csv: bool = False,
        header: int | None = None,
        output_header: int | None = None,
        merge: str | None = None,
        workdir: StrPath | None = None,
        files: Iterable[StrPath] = (),
        env: Mapping[str, str] | None = None,
        setup: str | None = None,
        image: str | None = None,
        name: str | None = None,
        parallel: int | None = None,
        retries: int | None = None,
        ok_exit: Sequence[int] | None = None,
        min_success: float | None = None,
        shard_timeout: float | None = None,
        deadline: float | None = None,
        keep: float | None = None,
        copies: int | None = None,
        on: Mapping[str, str] | None = None,
        cpus: float | None = None,
        memory: int | None = None,
    ) -> Job:
        """Starts a shell command as a scatter job, and returns once the cluster has stored its files and input.

        The command runs once, or for each shard that one of `lines`, `shards`, `args`, `grid` and `index` makes. `input` is data,
        a `pathlib.Path`, an open file, or an iterable of pieces of data. The options are those of `coterie scatter`, with times in
        seconds and `memory` in bytes. Without `name` and `keep`, the cluster may remove results that have been read completely.
        """
        if args is not None:
            if input is not None or csv or isinstance(args, str | bytes):
                raise ValueError("args must be a list, and cannot be combined with input or csv")
            words = [str(word) for word in args]
            if any("\0" in word for word in words):
                raise ValueError("an argument cannot contain a zero byte")
            input = "".join(f"{word}\0" for word in words)
        sharder = {"lines": lines, "shards": shards, "args": None if args is None else True, "grid": grid and list(grid), "index": index}
        has_sharder = any(value is not None for value in sharder.values())
        if not has_sharder:
            sharder["shards" if input else "index"] = 1
        options = placement(image, on, cpus, memory, parallel) | sharder
        options |= {"leaf": command, "merge": merge, "setup": setup, "env": dict(env or {}), "name": name, "copies": copies}
        options |= {"retries": retries, "okExit": ok_exit and list(ok_exit), "minSuccess": min_success, "outputHeader": output_header}
        options |= {"shardTimeout": duration(shard_timeout), "deadline": duration(deadline), "keep": duration(keep)}
        query: dict[str, str | int] = {"records": "nul"} if args is not None else {"records": "csv"} if csv else {}
        if header is not None:
            query["header"] = header
        if decompress is not None:
            query["decompress"] = int(decompress)
        tree = project_tree(workdir, files)
        with upload_of(b"" if input is None else input) as upload, opening(self._transport, options, tree) as job:
            answer = self._transport.call("PUT", f"{job_path(job.id)}/input", upload, query=query)
            notes = job._warnings + answer["warnings"]
            if answer.get("compression") and not has_sharder and decompress is None:
                remedy = "pass decompress=True, or decompress=False if that is intended"
                notes.append(f"the input is compressed with {answer['compression']}, and the command gets it so ({remedy})")
            # A warning that is turned into an error discards the job.
            for warning in notes:
                warnings.warn(f"job {job.id}: {warning}", JobWarning, stacklevel=2)
        job._acknowledges = name is None and keep is None
        return job

    def job(self, id: str) -> Job:
        """A job that exists, whoever started it."""
        job = Job(self._transport, id)
        job.status()
        return job

    def queue(self, name: str) -> Queue:
        return Queue(self._transport, name)

    def lock(self, name: str, *, ttl: float = 15, timeout: float | None = None) -> Lock:
        """A lock for `with`, which waits up to `timeout` seconds for it. It expires `ttl` seconds after its holder is lost."""
        return Lock(self._transport, name, ttl, timeout)
