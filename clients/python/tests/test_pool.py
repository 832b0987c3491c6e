"""`coterie.Pool` against `multiprocessing.Pool`."""

import itertools
import multiprocessing
import os
import queue
import threading
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from clusters import TIMEOUT, LocalCluster

import coterie
from coterie import _pool
from coterie._pools._batching import Result
from coterie._worker import _frames, _main


def test_a_script_prints_the_same_with_both_pools(local: LocalCluster, tmp_path: Path) -> None:
    script = """
        import coterie, multiprocessing, os, time

        def load(rate):
            global RATE
            RATE = rate

        def price(net, count=1):
            return RATE * count // net

        def broken():
            yield 1
            raise KeyError("input")

        def attempt(function, *args):
            try:
                return function(*args)
            except Exception as error:
                return type(error), type(error.__cause__)

        def run(Pool):
            with Pool(2, load, [60]) as pool:
                yield pool.map(price, range(1, 50)), pool.starmap(price, [(2, 3)], 5), pool.apply(price, [2], {"count": 4})
                yield pool.map(abs, []), list(pool.imap(price, range(1, 9), 3)), sorted(pool.imap_unordered(price, iter([1, 2, 3])))
                yield attempt(pool.map, price, [1, 0]), attempt(list, pool.imap(price, broken())), attempt(pool.join)
                results, seen = pool.imap(price, [0, 2]), []
                yield attempt(next, results), list(results)
                for net in (5, 0):
                    pool.apply_async(price, [net], callback=seen.append, error_callback=lambda error: seen.append(type(error))).wait()
                yield seen, attempt(pool.apply_async(time.sleep, [3600]).get, 0.01)
            yield attempt(pool.map, abs, [1])
            pool = Pool(1, maxtasksperchild=2)
            pids, late = [pool.apply_async(os.getpid) for _ in range(3)], pool.imap(abs, (time.sleep(0.05) or -n for n in range(3)))
            pool.close()
            pool.join()
            yield len({pid.get(0) for pid in pids}), list(late)

        print(list(run(coterie.Pool)), list(run(multiprocessing.get_context("fork").Pool)), sep="\\n")
        left_open = coterie.Pool(1).apply_async(time.sleep, [3600])
    """
    ours, theirs = local.script(tmp_path, script).splitlines()
    assert ours == theirs and ours.endswith("(2, [0, 1, 2])]")


def test_a_process_that_answers_and_exits_at_once_has_not_crashed() -> None:
    reading, writing = os.pipe()
    with open(reading, "rb") as answers, open(writing, "wb") as theirs:
        _frames.write(theirs, b"spent")
        child = _main._Child.__new__(_main._Child)
        child._status, child._answers = 0, answers
        assert child._await_answer(None) == b"spent"


def test_imap_takes_an_endless_input(cluster: coterie.Cluster) -> None:
    with coterie.Pool(cluster=cluster) as pool:
        results = pool.imap(abs, itertools.count())
        assert [results.next(TIMEOUT) for _ in range(20)] == list(range(20))
    pool.join()


def test_a_pool_copies_its_initializer_when_it_is_created(local: LocalCluster, tmp_path: Path) -> None:
    """Unlike after a fork, the globals are those at the first call."""
    script = """
        import coterie, functools

        def start(unit, settings):
            global STATE
            STATE = unit["name"], settings["scale"], RATE

        unit, settings, pools, RATE = {}, {}, [], 0
        for unit["name"], settings["scale"] in (("m", 2), ("km", 3)):
            pools.append(coterie.Pool(1, functools.partial(start, unit), [settings]))
        RATE = 7
        print([pool.apply(lambda: STATE) for pool in pools])
    """
    assert local.script(tmp_path, script) == "[('m', 2, 7), ('km', 3, 7)]\n"


def test_call_timeout_limits_each_call_of_a_chunk(cluster: coterie.Cluster) -> None:
    with coterie.Pool(1, cluster=cluster, call_timeout=2) as pool:
        assert pool.starmap(time.sleep, [[0.1]] * 25, chunksize=25) == [None] * 25
        with pytest.raises(TimeoutError, match="call_timeout=2"):
            pool.map(time.sleep, [0, 3600], chunksize=2)


def test_a_callback_that_raises_fails_its_result(cluster: coterie.Cluster, caplog: pytest.LogCaptureFixture) -> None:
    def refuse(_: object) -> None:
        raise KeyError("callback")

    with coterie.Pool(1, cluster=cluster) as pool:
        results = [
            pool.apply_async(abs, [1], callback=refuse),
            pool.apply_async(abs, ["a"], error_callback=refuse),
            pool.map_async(abs, range(9), callback=refuse),
            pool.map_async(int, "abc", error_callback=refuse),
        ]
        assert pool.apply(abs, [-1]) == 1
        for result in results:
            with pytest.raises(KeyError, match="callback"):
                result.get(TIMEOUT)
    assert caplog.text.count("KeyError: 'callback'") == len(results)


def test_a_stop_iteration_in_a_mapped_function_is_an_error(cluster: coterie.Cluster) -> None:
    def first(items: list[int]) -> int:
        return next(iter(items))

    lists = [[0], [1], [], [3], [4]]
    with coterie.Pool(1, cluster=cluster) as pool:
        for size in (1, 2, 5):
            for mapping in (pool.map, pool.imap, pool.imap_unordered):
                with pytest.raises(RuntimeError, match="StopIteration"):
                    list(mapping(first, lists, size))
            with pytest.raises(RuntimeError, match="StopIteration"):
                pool.starmap(first, zip(lists), size)
        with pytest.raises(StopIteration):
            pool.apply(first, [[]])


def test_nothing_waits_for_ever_for_a_terminated_pool(cluster: coterie.Cluster) -> None:
    with coterie.Pool(1, cluster=cluster) as pool:
        finished = pool.apply_async(abs, [-1])
        finished.wait(TIMEOUT)
        single, mapped = pool.apply_async(time.sleep, [3600]), pool.map_async(time.sleep, [3600])
        iterators = [mapping(time.sleep, [3600] * 2, size) for mapping in (pool.imap, pool.imap_unordered) for size in (1, 2)]
    for wait in (single.get, mapped.wait, *(iterator.__next__ for iterator in iterators)):
        with pytest.raises(RuntimeError, match="terminated"):
            wait()
    assert (finished.get(), single.ready(), mapped.ready()) == (1, False, False)
    with pytest.raises(multiprocessing.TimeoutError):
        single.get(0)


def test_a_result_whose_callback_terminates_the_pool_arrives(cluster: coterie.Cluster) -> None:
    terminated = threading.Event()

    def stop(_: int) -> None:
        pool.terminate()
        terminated.set()
        time.sleep(0.2)  # Lets `get` begin during the delivery.

    with coterie.Pool(1, cluster=cluster) as pool:
        result = pool.apply_async(abs, [-1], callback=stop)
        assert terminated.wait(TIMEOUT)
        assert result.get() == 1


def test_the_input_of_imap_can_depend_on_its_results(cluster: coterie.Cluster) -> None:
    items: queue.Queue[int] = queue.Queue()
    with coterie.Pool(1, cluster=cluster) as pool:
        results = pool.imap_unordered(abs, iter(items.get, 0))
        for number in range(1, 20):
            items.put(-number)
            assert results.next(TIMEOUT) == number
        items.put(0)
        assert list(results) == []


def test_imap_reads_a_limited_number_of_items_ahead(cluster: coterie.Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    def items() -> Iterator[int]:
        for number in range(200):
            ahead.append(number - len(delivered))
            yield number

    def record(feed: _pool._Feed, first: int, results: list[Result]) -> None:
        delivered.extend(results)
        deliver(feed, first, results)

    ahead: list[int] = []
    delivered: list[object] = []
    deliver = _pool._Feed.deliver
    monkeypatch.setattr(_pool, "_AHEAD_BYTES", 10 * _pool._LEAST_TASK_BYTES)
    monkeypatch.setattr(_pool._Feed, "deliver", record)
    with coterie.Pool(1, cluster=cluster) as pool:
        assert list(pool.imap(abs, items())) == list(range(200))
    assert max(ahead) == 9
