"""Large values are kept and sent once, and each call still gets its own copy."""

import hashlib
import os
import pickle
import random
from pathlib import Path

import numpy
import pytest
from clusters import TIMEOUT, LocalCluster
from test_packages import install

import coterie
from coterie._pickling import load_parts
from coterie._pools import _dispatcher
from coterie._shipping._packing import PackedFunction, Packer
from coterie._state._values import flatten, join


def test_pieces_are_the_pickle_and_are_shared() -> None:
    numbers, packer = random.Random(1), Packer()
    grid = numpy.arange(90_000.0).reshape(300, 300)
    for value in (
        grid,
        grid.T,
        grid[::2, ::2],
        bytearray(numbers.randbytes(70_000)),
        "é" * 70_000,
        [numbers.random() for _ in range(30_000)],
    ):
        function = PackedFunction(packer, len)
        parts = [function.call(((number, value), {}))[0] for number in (1, 2)]
        first, second = (packer.store.use(part) for part in parts)
        assert first and set(first[1:]) == set(second[1:]) and first[-1].is_shared
        _, ((number, copy), _) = load_parts(flatten(join(function.function, parts[1])), 2)
        assert number == 2 and type(copy) is type(value) and numpy.array_equal(copy, value)
        assert len(pickle.dumps(parts[0])) < 70_000


def test_150_calls_with_one_value_of_10_mb(local: LocalCluster, tmp_path: Path) -> None:
    install(tmp_path, "bits", {"bits.py": "LOWEST = 1"})
    script = """
        import os, re, sys
        sys.path.append("site-packages")
        import coterie, bits
        import warnings
        from coterie._connection._sender import Sender

        warnings.filterwarnings("ignore", ".* is copied for each call")
        sent, send = [], Sender.send

        def count(self, data):
            sent.append(len(data))
            return send(self, data)

        def change(data, index):
            data[index] ^= bits.LOWEST
            return data[:150]

        Sender.send, data = count, bytearray(os.urandom(10_000_000))
        with coterie.Executor(2) as pool:
            futures = [pool.submit(change, data, index) for index in range(150)]
            assert [future.result() for future in futures] == [change(data[:150], index) for index in range(150)]
        from coterie._files._archive import pack
        from coterie._shipping._environment import _client_files
        with pack(_client_files()) as archive:
            code = len(archive.read())
        print((sum(sent) - 2 * code) / len(data), int(re.search(r"VmHWM:\\s*(\\d+)", open("/proc/self/status").read())[1]) >> 10)
    """
    copies, mebibytes = map(float, local.script(tmp_path, script).split())
    # The client's own code, which each of up to two jobs gets, is not counted.
    assert copies <= 1.05 and mebibytes <= 150


def test_later_values_keep_the_workers(cluster: coterie.Cluster) -> None:
    def look(data: bytearray) -> tuple[int, str]:
        return data[0], os.environ["COTERIE_JOB"]

    # With copies, the job's record counts every byte.
    with coterie.Executor(2, cluster=cluster, copies=2) as pool:
        job, data, futures = pool.submit(look, bytearray(1)).result(TIMEOUT)[1], bytearray(1 << 17), []
        for number in range(60):
            data[0] = number // 20
            futures.append(pool.submit(look, data))
        assert [future.result(TIMEOUT) for future in futures] == [(number // 20, job) for number in range(60)]
        before = cluster.job(job).status()["bytesIn"]
        assert [pool.submit(look, data).result(TIMEOUT)[0] for _ in range(30)] == [2] * 30
        assert cluster.job(job).status()["bytesIn"] - before < 15 * len(data)


def test_calls_share_a_job_for_a_value_that_no_batch_can_hold(pool: coterie.Executor, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(_dispatcher, "STREAM_BYTES", 1 << 20)
    before, data = pool.submit(os.getenv, "COTERIE_JOB").result(TIMEOUT), bytes(2 << 20)
    found = list(pool.map(lambda _: (hashlib.md5(data).digest(), os.environ["COTERIE_JOB"]), range(4), timeout=TIMEOUT))
    assert set(found) == {(hashlib.md5(data).digest(), found[0][1])} and found[0][1] != before
