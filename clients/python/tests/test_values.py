"""Large values are kept and sent once, and each call still gets its own copy."""

import os
import pickle
import random
from pathlib import Path
from zlib import crc32

import numpy
from clusters import TIMEOUT, LocalCluster, local_cluster
from test_packages import install

import coterie
from coterie._pickling import load_parts
from coterie._protocol import STREAM_BYTES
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
        data, buffers = flatten(join(function.function, parts[1]))
        _, ((number, copy), _) = load_parts(data, 2, map(bytearray, buffers))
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


def test_a_large_argument_and_result_keep_the_workers_and_run_once(pool: coterie.Executor) -> None:
    def echo(data: bytes) -> tuple[bytes, str, str]:
        return data, os.environ["COTERIE_JOB"], os.environ.setdefault("RUN", marker := os.urandom(8).hex()) == marker and "first" or "again"

    data, job = random.Random(2).randbytes(STREAM_BYTES + (20 << 20)), pool.submit(os.getenv, "COTERIE_JOB").result(TIMEOUT)
    copy, *rest = pool.submit(echo, data).result(TIMEOUT)
    assert bool(copy == data) and rest == [job, "first"]


def test_writes_to_a_shared_array_have_the_effects_of_a_process_pool(local: LocalCluster, tmp_path: Path) -> None:
    script = """
        import concurrent.futures, coterie, logging, numpy, warnings

        warnings.filterwarnings("ignore", ".* is copied for each call")
        logging.disable()  # NumPy may be shipped.
        TABLE = numpy.zeros(200_000)

        def change(first, second, index):
            before = first[:4].tolist(), second[:4].tolist(), first.flags.writeable, first.flags.aligned
            first[index] += 100
            return before, first[:4].tolist(), second[:4].tolist(), first is second

        def count():
            TABLE[0] += 1
            return int(TABLE[0])

        def run(pool):
            for size in (10_000, 300_000, 1_000_000):  # In its batch, in a common pack, and in a pack of its own.
                array = numpy.arange(size, dtype=float)
                for other in (array, array.copy(), array[:]):
                    for step in range(3):
                        yield [future.result() for future in [pool.submit(change, array, other, index) for index in range(4)]]
                        array[step] -= 7
                grid = numpy.asfortranarray(array.reshape(100, -1))
                yield list(pool.map(change, [grid.T[0]] * 3, [grid] * 3, range(3), chunksize=2))
            yield [pool.submit(count).result() for _ in range(3)]

        with coterie.Executor(1) as ours, concurrent.futures.ProcessPoolExecutor(1) as theirs:
            print(list(run(ours)), list(run(theirs)), sep="\\n")
    """
    ours, theirs = local.script(tmp_path, script).splitlines()
    assert ours == theirs and ours.endswith("[1, 2, 3]]")


def test_a_joblib_loop_reads_an_array_once_and_the_next_loop_sees_its_changes(local: LocalCluster, tmp_path: Path) -> None:
    script = """
        import coterie.joblib, joblib, logging, numpy
        from coterie._state._values import Store

        logging.disable()  # NumPy may be shipped.
        hashed, add = [], Store.add
        Store.add = lambda self, data: hashed.append(len(data)) or add(self, data)

        def change(array, index):
            array[index] = -1
            return float(array[:20].sum())

        whole = numpy.zeros(1_000_000)
        with joblib.parallel_config(backend="coterie"), joblib.Parallel(n_jobs=2, batch_size=1) as parallel:
            for array in (whole, whole[::2]):
                for value in (1, 2):
                    array[:] = value
                    print(set(parallel(joblib.delayed(change)(array, index) for index in range(20))), end=" ")
        print(sum(hashed) // 1_000_000)
    """
    assert local.script(tmp_path, script) == "{18.0} {37.0} {18.0} {37.0} 24\n"


def test_a_chunk_loads_its_callable_once(local: LocalCluster, tmp_path: Path) -> None:
    script = """
        import concurrent.futures, coterie

        class Model:
            def __init__(self):
                self.seen = 0

            def predict(self, item):
                self.seen += 1
                return 12 // (item - 8), self.seen

        for pool in coterie.Executor(2), concurrent.futures.ProcessPoolExecutor(2):
            with pool:
                found = [list(pool.map(Model().predict, range(7), chunksize=size)) for size in (1, 3, 100)]
                try:
                    found.extend(pool.map(Model().predict, range(10), chunksize=3))
                except ZeroDivisionError:
                    print(found)
    """
    ours, theirs = local.script(tmp_path, script).splitlines()
    assert ours == theirs and "(-6, 7)" in ours


def test_new_workers_get_a_value_without_another_upload(local: LocalCluster, tmp_path: Path) -> None:
    script = """
        import coterie, importlib, os, pathlib, time
        from coterie._pools import _lane, _pack_upload

        # As on a busy machine, the thread of a new job starts late.
        send_batches = _lane.Lane._send_batches
        _lane.Lane._send_batches = lambda lane: time.sleep(0.5) or send_batches(lane)
        parts, part = [], _pack_upload._Part
        _pack_upload._Part = lambda *args: parts.append(args) or part(*args)
        pathlib.Path("rules.py").write_text("def look(data): return len(data), os.environ['COTERIE_JOB']\\nimport os")
        import rules
        data, found = os.urandom(5_000_000), []
        with coterie.Executor(2) as pool:
            for edit in ("\\nA = 1", "\\nBB = 2", ""):
                found += pool.map(rules.look, [data] * 3)
                with open("rules.py", "a") as file:
                    file.write(edit)
                importlib.reload(rules)
        print({size for size, _ in found}, len({job for _, job in found}), len(parts))
    """
    assert local.script(tmp_path, script) == "{5000000} 3 1\n"


def test_values_pass_through_a_small_budget_and_outlast_a_node() -> None:
    with local_cluster("--job-storage", "48MiB") as local, local.connect() as cluster:
        with coterie.Executor(2, cluster=cluster) as pool:
            shared, numbers = random.Random(3).randbytes(5 << 20), range(24)
            found = pool.map(lambda data, own: (crc32(data), len(own)), [shared] * 24, (bytes([n]) * ((5 << 20) + n) for n in numbers))
            assert list(found) == [(crc32(shared), (5 << 20) + n) for n in numbers]
            refused = pool.submit(len, bytes(60 << 20)).exception(TIMEOUT)
            assert isinstance(refused, coterie.CoterieError) and refused.code == "tooLarge" and "--job-storage" in str(refused)
            assert pool.submit(crc32, shared).result(TIMEOUT) == crc32(shared)
            local.kill_node(cluster.url)
            assert set(pool.map(crc32, [shared] * 20, timeout=TIMEOUT)) == {crc32(shared)}
