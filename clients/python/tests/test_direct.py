"""Quick batches travel to the root and back without being stored."""

import itertools
import os
import signal
import time
import zlib
from collections.abc import Iterator
from typing import Any

import pytest
from clusters import TIMEOUT, LocalCluster, local_cluster, until

import coterie
from coterie._jobs._result_stream import RecordReader
from coterie._pools import _batching, _direct
from coterie._protocol import FRAME


@pytest.fixture(autouse=True)
def every_known_function_is_quick(monkeypatch: pytest.MonkeyPatch) -> None:
    """However loaded the machine is."""
    monkeypatch.setattr(_batching, "SLOW_SECONDS", TIMEOUT)


def job_of(pool: coterie.Executor, cluster: coterie.Cluster) -> coterie.Job:
    """Returns once the next call of `eval` will be direct."""
    job = cluster.job(pool.submit(eval, "__import__('os').environ['COTERIE_JOB']", {}).result(TIMEOUT))
    until(lambda: pool._dispatcher._lanes[0].channel)
    return job


def stored(job: coterie.Job) -> int:
    return int(job.status()["shards"]["total"])


def test_only_new_or_copied_batches_are_stored(cluster: coterie.Cluster) -> None:
    with coterie.Executor(2, cluster=cluster) as pool:
        job = job_of(pool, cluster)
        assert [pool.submit(eval, f"{n} ** 2", {}).result(TIMEOUT) for n in range(20)] == [n**2 for n in range(20)]
        assert list(pool.map(eval, map(str, range(3000)), timeout=TIMEOUT)) == list(range(3000))
        assert pool.submit(eval, "bytes(range(256)) * 40_000", {}).result(TIMEOUT) == bytes(range(256)) * 40_000
        assert isinstance(pool.submit(eval, "__import__('os')._exit(1)", {}).exception(TIMEOUT), coterie.WorkerCrashed)
        for data in map(os.urandom, (2_000_000, _direct.SHARD_BYTES)):
            assert pool.submit(eval, "__import__('zlib').crc32(x)", {"x": data}).result(TIMEOUT) == zlib.crc32(data)
        assert stored(job) == 1
        assert pool.submit(abs, -1).result(TIMEOUT) == 1
        until(lambda: stored(job) == 2)
    with coterie.Executor(1, cluster=cluster, copies=2) as pool:
        jobs = [pool.submit(os.getenv, "COTERIE_JOB").result(TIMEOUT) for _ in range(5)]
        assert stored(cluster.job(str(jobs[0]))) == 5


def test_a_worker_that_dies_of_a_direct_batch_is_reported(cluster: coterie.Cluster) -> None:
    with coterie.Executor(1, cluster=cluster) as pool:
        job = job_of(pool, cluster)
        with pytest.raises(coterie.WorkerCrashed, match="the worker on node. failed"):
            pool.submit(eval, f"(os := __import__('os')).kill(os.getppid(), {signal.SIGKILL:d})", {}).result(TIMEOUT)
        assert pool.submit(eval, "7", {}).result(TIMEOUT) == 7 and stored(job) == 1


def test_direct_batches_get_more_workers_and_show_their_output(cluster: coterie.Cluster, capsys: pytest.CaptureFixture[str]) -> None:
    def all_printed() -> list[str]:
        printed.extend(capsys.readouterr().out.split())
        return printed

    printed: list[str] = []
    pool = coterie.Executor(cluster=cluster)
    try:
        job = job_of(pool, cluster)
        count = min(2, pool._dispatcher.workers)
        for _ in range(count):
            pool.submit(eval, "print('began') or __import__('time').sleep(3600)", {})
        until(lambda: all_printed() == ["began"] * count)
        assert len(job.running()) == count and stored(job) == 1
    finally:
        pool.terminate_workers()


def test_calls_survive_the_loss_of_the_roots_node_and_of_the_clients() -> None:
    with local_cluster() as local, local.connect() as cluster:
        with coterie.Executor(2, cluster=cluster) as pool:
            job = job_of(pool, cluster)
            root = job.status()["podNodes"][f"gather-{job.id}-root"]
            (port,) = (member["httpPort"] for member in local.json("members")["members"] if member["name"] == root)
            # The client's next channel is on the root's node.
            cluster._transport._shared.url = f"{cluster.url.rpartition(':')[0]}:{port}"
            lane, old = pool._dispatcher._lanes[0], pool._dispatcher._lanes[0].channel
            lane._lose_channel(old)
            until(lambda: lane.channel)
            futures = [pool.submit(eval, f"__import__('time').sleep(0.2) or {n}", {}) for n in range(20)]
            futures[0].result(TIMEOUT)
            local.kill_node(cluster.url)
            assert [future.result(TIMEOUT) for future in futures] == list(range(20))
            until(lambda: lane.channel)
            before = stored(job)
            assert pool.submit(eval, "7", {}).result(TIMEOUT) == 7 and stored(job) == before > 1


def test_a_busy_map_returns_to_the_direct_path(cluster: coterie.Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(_batching, "MAX_CALLS", 1)
    with coterie.Executor(2, cluster=cluster) as pool:
        job, lane = job_of(pool, cluster), pool._dispatcher._lanes[0]
        results = pool.map(eval, map(str, itertools.count()), buffersize=50, timeout=TIMEOUT)
        numbers = list(itertools.islice(results, 10))
        lane._lose_channel(lane.channel)
        while not lane.channel:
            numbers.append(next(results))
        before = lane._stored_count
        numbers += itertools.islice(results, 200)
        assert numbers == list(range(len(numbers))) and before > 1
        assert stored(job) - before < 50


def test_quick_calls_do_not_wait_for_a_stored_one_that_turns_slow(cluster: coterie.Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(_direct, "SHARD_BYTES", 256 << 10)
    pool = coterie.Executor(2, cluster=cluster)
    try:
        job_of(pool, cluster)
        lane = pool._dispatcher._lanes[0]
        with pool._dispatcher.lock:
            # Batches of this size are stored.
            for seconds in (3600, 0):
                pool.submit(eval, f"__import__('time').sleep({seconds})", {"x": os.urandom(_direct.SHARD_BYTES)})
            held = pool.submit(eval, "7", {})
            assert lane._held
        assert held.result(TIMEOUT) == 7
    finally:
        pool.terminate_workers()


def test_a_channel_serves_one_credential_and_checks_its_input(cluster: coterie.Cluster, local: LocalCluster) -> None:
    def parse(chunks: Iterator[bytes]) -> Iterator[Any]:
        reader = RecordReader(chunks)
        while not reader.is_at_end():
            if head := reader.head():
                yield reader.result(head) if "shard" in head else head["channel"]

    def refusal(sender: coterie.Cluster, channel: str, data: bytes) -> str:
        with pytest.raises(coterie.CoterieError) as caught:
            _direct.send(sender._transport, path, channel, 0, [FRAME.pack(len(data)) + data])
        return caught.value.code

    with local.connect(token=local.token("runner")) as owner, local.connect(token=local.token("runner")) as other:
        job = owner._transport.call("POST", "/v1/gathers", {"leaf": "cat", "streamLeaf": True, "frames": True, "open": True})["id"]
        path = f"/v1/gathers/{job}"
        owner._transport.call("POST", f"{path}/shards", query={"first": 0})
        channel = None
        while channel is None:  # The stream is empty if the root has not started in time.
            answers = owner._transport.stream(f"{path}/direct", dict, parse)
            channel = next(answers, None)
        assert [refusal(other, channel, b""), refusal(cluster, channel, b""), refusal(owner, "0", b"")] == [
            "notAllowed",
            "conflict",
            "conflict",
        ]
        assert refusal(owner, channel, bytes(_direct.SHARD_BYTES + 1)) == "tooLarge"
        with pytest.raises(coterie.CoterieError, match="not created with this token"):
            next(cluster._transport.stream(f"{path}/direct", lambda: {"mine": 1}, parse))
        _direct.send(owner._transport, path, channel, 41, [FRAME.pack(2) + b"hi"])
        assert ((result := next(answers)).shard, result.output) == (41, b"hi")
        owner._transport.call("POST", f"{path}/shards", query={"first": 0, "end": 1})
        assert list(answers) == [] and owner.job(job).wait(TIMEOUT)["state"] == "succeeded"
        with pytest.raises(coterie.CoterieError, match="takes no direct shards"):
            next(owner._transport.stream(f"{path}/direct", dict, parse))


def test_every_kind_of_map_survives_the_loss_of_a_worker_and_a_node() -> None:
    def double(number: int) -> int:
        if number == 700 and not os.path.exists(mark := os.path.expanduser("~/has killed")):
            os.mkdir(mark)
            os.kill(os.getppid(), signal.SIGKILL)
        time.sleep(0.001)
        return 2 * number

    numbers, expected = range(1000), list(range(0, 2000, 2))
    with local_cluster() as local, local.connect() as cluster, coterie.Pool(2, cluster=cluster) as pool:
        job_of(pool._executor, cluster)
        ordered, unordered = pool.imap(double, numbers), pool.imap_unordered(double, iter(numbers))
        mapped, chunked = pool._executor.map(double, numbers, timeout=TIMEOUT), pool.starmap_async(double, zip(numbers), 50)
        first = [ordered.next(TIMEOUT) for _ in range(100)]
        local.kill_node(cluster.url)
        assert first + [ordered.next(TIMEOUT) for _ in numbers[100:]] == sorted(unordered.next(TIMEOUT) for _ in numbers) == expected
        assert list(mapped) == chunked.get(TIMEOUT) == expected
        assert list(ordered) == list(unordered) == []
