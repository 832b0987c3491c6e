"""Maps that outlive their client: a job with one shard for each call, which fails if the call does."""

from __future__ import annotations

import os
import pickle
import tempfile
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Any

from .._connection._transport import Transport
from .._files._archive import Content, Tree
from .._files._uploads import Uploads
from .._jobs._job import Job, duration
from .._jobs._map_results import MAP_LEAF
from .._jobs._progress import load_tqdm
from .._jobs._titles import function_name, job_id, titled
from .._limits import SHARDS
from .._protocol import FRAME, ITEM_INDEX, ITEM_VALUES, STREAM_BYTES, VALUES, Batch, encode
from .._shipping import _correcting, _python_check
from .._shipping._cache_files import RECORD, cache_files
from .._shipping._environment import Environment
from .._shipping._layers import opening_with
from .._shipping._options import WorkerOptions
from .._shipping._packing import PackedFunction
from .._state._values import Part, Store, Value, total_size, values_in
from ._batching import MAX_BYTES
from ._map_job import MapJob

if TYPE_CHECKING:
    from typing_extensions import Unpack

_Call = tuple[tuple[Part, Part, Part], tuple[Value, ...]]
#: Every node gets the job's files, so they hold only this much of the values that no earlier call of a cached map has used.
_PACKED_BYTES = 64 << 20
#: Arrays are mapped from the file, and vector instructions want them aligned.
_ALIGNMENT = 64
_TOO_MANY = f"a job has at most {SHARDS.maximum:,} calls: let each call take several items"


class Maps:
    """The part of `Cluster` that submits functions."""

    _transport: Transport

    def map(
        self,
        fn: Callable[..., object],
        *iterables: Iterable[Any],
        name: str | None = None,
        keep: float | None = None,
        cache: bool = False,
        return_files: bool = False,
        progress: bool = False,
        **options: Unpack[WorkerOptions],
    ) -> Job:
        """Starts a job that calls `fn` for each item, and returns once the cluster has stored all calls.

        Any process with the same credential can read `job.values()`, until `keep` seconds after the end, by default 7 days. With
        `cache`, a call whose code and arguments equal those in an earlier such job gets its result from there. With `return_files`,
        the job also stores what calls write into their working directory. With `progress`, the returned job shows a tqdm bar
        while its values are awaited. The other options are those of `Executor`.
        """
        if not iterables:
            raise TypeError("map needs at least one iterable")
        if all(map(SHARDS.is_exceeded_by, iterables)):
            raise ValueError(_TOO_MANY)
        if progress:
            load_tqdm()
        environment = Environment(options, returns_files=return_files, is_durable=True, is_cached=cache)
        environment.begin()
        function, title = PackedFunction(environment.packer, fn), function_name(fn)
        # As `Value`s, the callable and its definitions are stored once with the job's files, and not in each shard.
        callable_, common = map(environment.packer.store.whole, (function.function, function.definitions))
        calls = list(_pickled(function, callable_, common, environment.packer.store, zip(*iterables, strict=False)))
        code = environment.cached_snapshot() if cache else environment.snapshot(is_idle=False)
        if environment.packages.is_automatic:
            environment.packages.ship(None, is_generous=True)  # No client will be there to ship more later.
        if (
            environment.packages.may_ship_interpreter
            and not options.get("here")
            and _python_check.is_missing(self._transport, environment.fields)
        ):
            environment.packages.ship_interpreter()
        if cache:
            # The cache compares the names of all files, so only the function's values, which every call uses, have their own.
            shipped = set(values_in(callable_, common))
            attached, packed = _placed_for_cache(calls, shipped)
        else:
            shipped = {value for call in calls for value in call[1] if value.is_shared or _size(call) > STREAM_BYTES}
            attached, packed = [[value for value in values if value not in shipped] for _, values in calls], None
        fields = environment.fields | {"name": job_id(title) if name is None else name, "keep": duration(keep)}
        fields["leaf"] = titled(MAP_LEAF, title)
        fields |= {"streamLeaf": True, "frames": True, "unordered": True}
        # Each node that cannot run the calls can cost a shard one attempt.
        fields["retries"] = min(100, 2 + len(self._transport.patient().call("GET", "/v1/members")["members"]))
        selection = environment.packages.selection()
        tree, uploads = environment.tree(code, selection, ()), Uploads()
        uploads.add(tree.values())
        tree[RECORD] = _correcting.record(environment, options, code, selection)
        if cache:
            tree |= cache_files(fn, function.globals, environment.packer, code, selection, tree)
        with (
            tempfile.TemporaryDirectory() as directory,
            opening_with(self._transport, fields, tree | _as_files(shipped, packed, directory), environment.layers(selection, tree)) as job,
        ):
            uploads.save(job.document)
            first = 0
            for frames in _requests(calls, attached, options.get("call_timeout")):
                job._transport.call("POST", f"{job._path}/shards", b"".join(frames), query={"first": first})
                first += len(frames)
            job._transport.call("POST", f"{job._path}/shards", query={"first": first, "end": 1})
        submitted = MapJob(self._transport, job.id)
        submitted._shows_progress = progress
        return submitted


def _pickled(function: PackedFunction, callable_: Part, common: Part, store: Store, items: Iterable[tuple[object, ...]]) -> Iterator[_Call]:
    store.use(callable_, common)  # Marks them as shared even for one item.
    for index, args in enumerate(items):
        if index == SHARDS.maximum:
            raise ValueError(_TOO_MANY)
        arguments, definitions = function.call((args, {}))
        if len(arguments) > STREAM_BYTES // 2:
            arguments = store.whole(arguments)
        parts = common if definitions is function.definitions else store.whole(definitions), callable_, arguments
        yield parts, store.use(*parts)


def _placed_for_cache(calls: list[_Call], shipped: set[Value]) -> tuple[list[list[Value]], list[Value]]:
    """The values that travel in each call's shard, and those for `ITEM_VALUES`.

    A shard's bytes are its cache key, so later calls must not decide what it holds. It names its other values by their digests.
    """
    attached: list[list[Value]] = []
    packed: dict[Value, None] = {}
    seen, room = set(shipped), _PACKED_BYTES
    for parts, values in calls:
        new = [value for value in values if value not in seen]
        seen.update(new)
        if fits := (size := total_size(new)) <= room:
            room -= size
        attached.append(own := [] if fits or len(parts[2]) + size > STREAM_BYTES else new)
        packed.update((value, None) for value in values if value not in shipped and value not in own)
    return attached, list(packed)


def _as_files(values: Iterable[Value], packed: Iterable[Value] | None, directory: str) -> Tree:
    """Writes the values into files for the job's archive, because together they may not fit into memory."""
    tree: Tree = {}
    for value in values:
        tree[f"{VALUES}/{value.digest}"] = path = Path(directory, value.digest)
        path.write_bytes(value.read())
        os.utime(path, (0, 0))
    if packed is not None:
        places: dict[str, tuple[int, int]] = {}
        tree[ITEM_VALUES] = path = Path(directory, "items")
        with path.open("wb") as file:
            for value in packed:
                places[value.digest] = file.tell(), value.size
                file.writelines((value.read(), bytes(-value.size % _ALIGNMENT)))
        os.utime(path, (0, 0))
        tree[ITEM_INDEX] = Content(pickle.dumps(places))
    return tree


def _size(call: _Call) -> int:
    return len(call[0][2]) + total_size(value for value in call[1] if not value.is_shared)


def _requests(calls: list[_Call], attached: list[list[Value]], call_timeout: float | None) -> Iterator[list[bytes]]:
    frames: list[bytes] = []
    size = 0
    for (parts, _), values in zip(calls, attached, strict=True):
        data = encode(Batch([parts], 0, call_timeout, STREAM_BYTES, {value.digest: value.read() for value in values}))
        if frames and size + len(data) > MAX_BYTES:
            yield frames
            frames, size = [], 0
        frames.append(FRAME.pack(len(data)) + data)
        size += len(data)
    if frames:
        yield frames
