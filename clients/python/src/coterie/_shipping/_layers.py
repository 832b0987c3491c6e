"""Creates a job for calls. Its packages or large data are an archive of their own, which the cluster and nodes keep between jobs."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Container, Iterator, Mapping, Sequence
from dataclasses import dataclass

from .._connection._transport import Transport
from .._connection._upload import Upload
from .._errors import CoterieError, log
from .._files import _local_cache
from .._files._archive import Tree, pack
from .._jobs._feeding import FedJob, discard, opening
from .._jobs._job import Job
from .._jobs._pieces import send

#: The fields that a keeping job copies, so that a node finds the same cached setup for it.
_SETUP_FIELDS = ("setup", "cacheSetup", "env", "image", "nodeSelector", "copies", "strict")
_KEEPER_SECONDS = 10.0


@dataclass
class Layer:
    """Files that stay the same from one job to the next. A job can have one such archive besides its own."""

    tree: Callable[[], Tree]
    #: Changes whenever a file does, and is quicker to find than the digest. None if the files must be packed to find out.
    stamp: str | None = None
    #: The paths that it takes over from the job's own archive.
    paths: Container[str] = ()
    #: The archive's digest, once it is known.
    digest: str | None = None
    #: The jobs that keep earlier versions of these files. All versions share the list, and a new one replaces them.
    keepers: list[str] | None = None


@contextlib.contextmanager
def opening_with(transport: Transport, fields: Mapping[str, object], tree: Tree, layers: Sequence[Layer]) -> Iterator[FedJob]:
    """Like `opening`. The job gets the first layer. The files of the others stay in its own archive, whose upload finds their pieces."""
    for layer in layers[1:]:
        _keep(transport, {**fields, "cacheSetup": None}, layer, only_if_new=True)
    own = {name: source for name, source in tree.items() if not (layers and name in layers[0].paths)}
    with opening(transport, fields, own) as job:
        for layer in layers[:1]:
            is_new = _attach(job, layer)
            # A node keeps a setup for each set of variables.
            setup = transport.first_url, layer.digest, fields["env"]
            if (is_new or fields["cacheSetup"] and not _local_cache.load(setup)) and _keep(transport, fields, layer, only_if_new=False):
                _local_cache.store(setup, True)
        yield job


def _attach(job: FedJob, layer: Layer) -> bool:
    """Gives the job the layer's archive. Returns whether the cluster lacked it."""
    layer.digest = layer.digest or layer.stamp and _local_cache.load(layer.stamp)
    if isinstance(layer.digest, str) and job.offer({"sha256": layer.digest, "layer": "1"}):
        return False
    with pack(layer.tree()) as archive:
        upload = Upload(archive, is_archive=True)
        layer.digest = upload.sha256.hex()
        if layer.stamp:
            _local_cache.store(layer.stamp, layer.digest)
        if is_new := not job.offer(query := {"sha256": layer.digest, "layer": "1"}):
            send(job._transport, job._path, "files", upload, query)
    return is_new


def _keep(transport: Transport, fields: Mapping[str, object], layer: Layer, only_if_new: bool) -> bool:
    """The cluster keeps content only while a job has it, and an executor deletes its jobs. So a job without shards gets the archive.

    It is acknowledged, which lets the cluster remove it when it needs room. Returns whether there is such a job now.
    """
    own = {"leaf": "true files and packages for Python calls", "streamLeaf": True, "frames": True}
    try:
        with opening(transport, {name: fields.get(name) for name in _SETUP_FIELDS} | own, {}) as job:
            if not _attach(job, layer) and only_if_new:
                discard(job)
                return False
            job._transport.call("POST", f"{job._path}/shards", query={"first": 0, "end": 1})
            job._acknowledges = True
            job._acknowledge(job.wait(_KEEPER_SECONDS))
    except (CoterieError, TimeoutError) as error:
        log.info("coterie: the next job may have to upload or install its files and packages again: %s", error)
        return False
    if layer.keepers is not None:
        while layer.keepers:
            discard(Job(transport, layer.keepers.pop()))
        layer.keepers.append(job.id)
    return True
