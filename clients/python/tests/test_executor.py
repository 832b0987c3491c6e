"""Functions are defined inside the tests, so that they are pickled by value: the nodes cannot import pytest."""

import concurrent.futures
import gc
import hashlib
import itertools
import os
import pickle
import signal
import sys
import threading
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from clusters import TIMEOUT, LocalCluster, until

import coterie
from coterie._jobs._feeding import FedJob
from coterie._pools import _lane
from coterie._protocol import STREAM_BYTES


def job_ids(local: LocalCluster) -> list[str]:
    return [job["id"] for job in local.json("gather", "list")["gathers"]]


def test_map_of_a_closure_equals_the_builtin(pool: coterie.Executor) -> None:
    offset = 7

    def add(a: int, b: str) -> str:
        return f"{a + offset}{b}"

    letters = "aé\n\0" * 2000
    assert list(pool.map(add, range(10_000), letters)) == list(map(add, range(10_000), letters))
    assert list(pool.map(add, [], [])) == []


def test_arguments_are_captured_at_submission(pool: coterie.Executor) -> None:
    items = [3, 1]
    future = pool.submit(dict, values=items, fn="keyword")
    items.append(2)
    assert future.result(TIMEOUT) == {"values": [3, 1], "fn": "keyword"}


def test_a_map_runs_while_its_input_is_read(pool: coterie.Executor, capsys: pytest.CaptureFixture[str]) -> None:
    def items() -> Iterator[str]:
        deadline = time.monotonic() + TIMEOUT
        while not capsys.readouterr().out:
            assert time.monotonic() < deadline
            time.sleep(0.02)
            yield "running"

    assert set(pool.map(print, items())) == {None}


def test_buffersize_maps_an_endless_input(pool: coterie.Executor) -> None:
    assert list(itertools.islice(pool.map(abs, itertools.count(), buffersize=8), 12)) == list(range(12))


def test_an_exception_arrives_with_its_type_and_traceback(pool: coterie.Executor) -> None:
    class Refused(Exception):
        def __init__(self, who: str, code: int) -> None:
            super().__init__(f"{who} refused with {code}")
            self.code = code

    def knock() -> None:
        raise Refused("door", 3)

    with pytest.raises(Refused, match="^door refused with 3$") as caught:
        pool.submit(knock).result(TIMEOUT)
    assert caught.value.code == 3
    place = f'File "{__file__}", line {knock.__code__.co_firstlineno + 1}, in knock'
    assert f'{place}\n    raise Refused("door", 3)\n' in str(caught.value.__cause__)
    assert isinstance(pool.submit(sys.exit, 2).exception(TIMEOUT), SystemExit)


def test_what_cannot_be_pickled_fails_only_its_call(pool: coterie.Executor) -> None:
    def raise_lock() -> None:
        raise ValueError("with a lock", threading.Lock())

    class Unloadable:
        def __reduce__(self) -> tuple[object, ...]:
            return int, ("not a number",)

    assert isinstance(pool.submit(id, threading.Lock()).exception(TIMEOUT), TypeError)
    with pytest.raises(pickle.PicklingError, match="cannot pickle the result, of type lock"):
        pool.submit(lambda: threading.Lock()).result(TIMEOUT)
    with pytest.raises(pickle.UnpicklingError, match="cannot unpickle the result from node"):
        pool.submit(Unloadable).result(TIMEOUT)
    with pytest.raises(coterie.RemoteError, match="ValueError: .'with a lock'"):
        pool.submit(raise_lock).result(TIMEOUT)


def test_crashes_spare_the_other_calls(pool: coterie.Executor) -> None:
    def risky(number: int) -> int:
        if number % 250 == 100:
            os._exit(3)
        return number

    futures = [pool.submit(risky, number) for number in range(1000)]
    for number, future in enumerate(futures):
        if number % 250 == 100:
            with pytest.raises(coterie.WorkerCrashed, match="exited with code 3"):
                future.result(TIMEOUT)
        else:
            assert future.result(TIMEOUT) == number


def test_printed_text_reaches_the_client(pool: coterie.Executor, capsys: pytest.CaptureFixture[str]) -> None:
    pool.submit(lambda: (sys.stdout.write("grüß\n"), sys.stderr.write("warning\n"))).result(TIMEOUT)
    assert tuple(capsys.readouterr()) == ("grüß\n", "warning\n")


def test_progress_counts_every_call(pool: coterie.Executor, capsys: pytest.CaptureFixture[str]) -> None:
    assert sum(pool.map(abs, range(300), progress=True)) == sum(range(300))
    assert "300/300" in capsys.readouterr().err.split("\r")[-1]


def test_a_missing_package_names_the_remedy(pool: coterie.Executor) -> None:
    def hide_and_import() -> None:
        sys.modules["pathspec"] = None  # type: ignore[assignment]
        __import__("pathspec")

    with pytest.raises(ModuleNotFoundError, match=r"on node\d \(pass requirements=\['pathspec==\d"):
        pool.submit(hide_and_import).result(TIMEOUT)


def test_values_beyond_the_limit_of_a_stream_leaf(pool: coterie.Executor) -> None:
    data = bytes(STREAM_BYTES + (9 << 20))
    argument = pool.submit(lambda data: hashlib.md5(data).digest(), data)
    result = pool.submit(bytes, len(data))
    assert argument.result(TIMEOUT) == hashlib.md5(data).digest()
    assert bool(result.result(TIMEOUT) == data)


def test_a_long_call_delays_no_other_and_can_be_terminated(cluster: coterie.Cluster, local: LocalCluster) -> None:
    pool = coterie.Executor(2, cluster=cluster)
    workers: set[str] = set()
    # Quick calls would teach a leaf to take many batches at a time.
    while len(workers) < 2:
        workers |= set(pool.map(lambda _: os.uname().nodename + os.getcwd(), range(2000)))
    job = pool.submit(os.getenv, "COTERIE_JOB").result(TIMEOUT)
    first = pool.submit(time.sleep, 3600)
    assert [pool.submit(abs, -number).result(TIMEOUT) for number in range(8)] == list(range(8))
    with pytest.raises(concurrent.futures.TimeoutError):
        list(pool.map(time.sleep, [3600], timeout=0.01))
    later = [pool.submit(time.sleep, 3600) for _ in range(20)]
    assert (first.cancel(), later[-1].cancel()) == (False, True)
    pool.terminate_workers()
    assert isinstance(first.exception(0), concurrent.futures.CancelledError)
    assert not concurrent.futures.wait(later, 0).not_done
    assert job not in job_ids(local)
    with pytest.raises(RuntimeError, match="after shutdown"):
        pool.submit(int)


def test_call_timeout(cluster: coterie.Cluster) -> None:
    with coterie.Executor(1, cluster=cluster, call_timeout=0.2) as pool, pytest.raises(TimeoutError, match="call_timeout=0.2"):
        pool.submit(time.sleep, 3600).result(TIMEOUT)


def test_full_and_idle_jobs_are_replaced(cluster: coterie.Cluster, local: LocalCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(_lane, "MAX_SHARDS", 2)
    with coterie.Executor(1, cluster=cluster, idle_timeout=0.5) as pool:
        jobs = {future.result(TIMEOUT) for future in [pool.submit(os.getenv, "COTERIE_JOB") for _ in range(3)]}
        assert len(jobs) == 2
        until(lambda: jobs.isdisjoint(job_ids(local)))
        assert pool.submit(os.getenv, "COTERIE_JOB").result(TIMEOUT) not in jobs


def test_cancelling_the_job_fails_its_calls(cluster: coterie.Cluster, local: LocalCluster) -> None:
    with coterie.Executor(1, cluster=cluster) as pool:
        job = pool.submit(lambda: os.environ["COTERIE_JOB"]).result(TIMEOUT)
        future = pool.submit(time.sleep, 3600)
        local.run("gather", "cancel", job)
        with pytest.raises(coterie.JobFailed, match=f"job {job} was cancelled"):
            future.result(TIMEOUT)


def test_ctrl_c_stops_the_job(local: LocalCluster, tmp_path: Path) -> None:
    script = """
        import os, signal, time, coterie
        signal.signal(signal.SIGINT, signal.default_int_handler)  # A test run in the background inherits "ignore".
        with coterie.Executor(1) as pool:
            futures = [pool.submit(os.getenv, "COTERIE_JOB")]
            futures[0].result()
            futures += [pool.submit(time.sleep, 3600) for _ in range(10)]
            print(futures[0].result(), flush=True)
            futures[1].result()
    """
    with local.start_script(tmp_path, script) as process:
        assert process.stdout
        job = process.stdout.readline().strip()
        assert job in job_ids(local)
        process.send_signal(signal.SIGINT)
        assert process.communicate(timeout=TIMEOUT)[1].endswith("KeyboardInterrupt\n")
    assert job not in job_ids(local)


def test_results_of_another_credential_are_not_unpickled(cluster: coterie.Cluster, local: LocalCluster) -> None:
    """The executor's job is replaced with somebody else's of the same name."""
    theirs = cluster.submit("echo cos; echo system")
    theirs.wait(TIMEOUT)
    with local.connect(token=local.token("admin")) as ours, pytest.MonkeyPatch.context() as patch:
        read = _lane.Lane._read_results
        patch.setattr(_lane.Lane, "_read_results", lambda lane, _: read(lane, FedJob(ours._transport, {"id": theirs.id})))
        with coterie.Executor(1, cluster=ours) as pool, pytest.raises(coterie.CoterieError) as caught:
            pool.submit(int).result(TIMEOUT)
    assert caught.value.code == "notAllowed"


def test_workers_agree_on_hashes(cluster: coterie.Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(_lane, "MAX_SHARDS", 1)
    with coterie.Executor(1, cluster=cluster) as pool:
        assert len(set(pool.map(hash, ["text"] * 2))) == 1


def test_slow_calls_can_be_cancelled_until_a_worker_is_free(cluster: coterie.Cluster) -> None:
    pool = coterie.Executor(2, cluster=cluster)
    try:
        pool.start()
        assert [future.cancel() for future in [pool.submit(time.sleep, 3600) for _ in range(5)]] == [False, False, True, True, True]
    finally:
        pool.terminate_workers()


def test_an_interrupted_map_frees_its_workers(local: LocalCluster, tmp_path: Path) -> None:
    script = """
        import signal, time, coterie
        signal.signal(signal.SIGALRM, signal.default_int_handler)
        with coterie.Executor(1) as pool:
            results = pool.map(time.sleep, [0, 3600, 3600, 3600])
            try:
                next(results)
                signal.setitimer(signal.ITIMER_REAL, 0.5)
                next(results)
            except KeyboardInterrupt:
                print(pool.submit(abs, -1).result())
    """
    assert local.script(tmp_path, script) == "1\n"


def test_a_failed_map_starts_few_slow_calls(cluster: coterie.Cluster) -> None:
    """A process pool with one worker starts two of them."""

    def convert(seconds: float) -> None:
        time.sleep(seconds)
        os.environ["SLOW"] = os.getenv("SLOW", "") + "x" * bool(seconds)

    with coterie.Executor(1, cluster=cluster) as pool:
        with pytest.raises(ValueError, match="non-negative"):
            list(pool.map(convert, [0] * 40 + [-1] + [1.1] * 40))
        assert len(pool.submit(os.getenv, "SLOW", "").result(TIMEOUT)) <= 2


def test_one_worker_keeps_the_order_when_calls_turn_slow(cluster: coterie.Cluster) -> None:
    with coterie.Executor(1, cluster=cluster) as pool:
        ends = list(pool.map(lambda seconds: os.system(f"sleep {seconds}") or time.monotonic(), [0, 1.1, 0, 0, 0]))
    assert ends == sorted(ends)


def test_a_collected_executor_finishes_its_calls_and_ends_its_job(cluster: coterie.Cluster, local: LocalCluster) -> None:
    pool = coterie.Executor(1, cluster=cluster)
    futures = [pool.submit(os.getenv, "COTERIE_JOB") for _ in range(3)]
    del pool
    gc.collect()
    (job,) = {future.result(TIMEOUT) for future in futures}
    until(lambda: job not in job_ids(local))


def test_an_item_that_fails_does_not_disturb_those_before_it(pool: coterie.Executor) -> None:
    def reused() -> Iterator[list[int]]:
        items = [0]
        for items[0] in range(500):
            yield items

    assert list(pool.map(sum, reused(), timeout=TIMEOUT)) == list(range(500))
    for item, message in ((threading.Lock(), "cannot pickle"), ("text", "bad operand")):
        results = pool.map(abs, [*range(500), item, *range(500)], timeout=TIMEOUT)
        assert list(itertools.islice(results, 500)) == list(range(500))
        with pytest.raises(TypeError, match=message):
            next(results)


def test_a_shutdown_can_cancel_the_rest_of_a_map(cluster: coterie.Cluster) -> None:
    pool = coterie.Executor(1, cluster=cluster)
    results = pool.map(abs, range(1, 100), timeout=TIMEOUT)
    pool.shutdown(cancel_futures=True)
    assert next(results) == 1
    with pytest.raises(concurrent.futures.CancelledError):
        list(results)
