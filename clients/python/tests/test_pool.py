"""`coterie.Pool` against `multiprocessing.Pool`."""

import itertools
import os
from pathlib import Path

from clusters import TIMEOUT, LocalCluster

import coterie
from coterie import _worker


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
        _worker._write_frame(theirs, b"spent")
        child = _worker._Child.__new__(_worker._Child)
        child._status, child._answers = 0, answers
        assert child._await_answer(None) == b"spent"


def test_imap_takes_an_endless_input(cluster: coterie.Cluster) -> None:
    with coterie.Pool(cluster=cluster) as pool:
        results = pool.imap(abs, itertools.count())
        assert [results.next(TIMEOUT) for _ in range(20)] == list(range(20))
    pool.join()
