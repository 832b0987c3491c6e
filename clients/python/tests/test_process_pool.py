"""Scripts that must print the same with `coterie.Executor` as with `ProcessPoolExecutor`."""

import textwrap
from pathlib import Path
from typing import Any

import pytest
from clusters import TIMEOUT, LocalCluster, write

import coterie

_COMPARE = """
import concurrent.futures, functools, multiprocessing, coterie
print(*run(coterie.Executor), sep="\\n")
print("---")
print(*run(functools.partial(concurrent.futures.ProcessPoolExecutor, mp_context=multiprocessing.get_context("fork"))), sep="\\n")
"""


def compare(local: LocalCluster, directory: Path, script: str) -> list[str]:
    """The script defines `run(Pool)`, which yields results."""
    ours, theirs = local.script(directory, textwrap.dedent(script) + _COMPARE).split("---\n")
    assert ours.splitlines() == theirs.splitlines()
    return ours.splitlines()


def test_calls_share_no_callable_argument_or_result(local: LocalCluster, tmp_path: Path) -> None:
    script = """
        import array, collections, dataclasses, enum, functools, itertools, random

        SETTINGS, MISSING, SCALE = {"rate": -1, "depth": -1}, object(), 3

        def update(settings, change):
            settings.update(change)
            return settings

        def grow(items, item=0):
            items.append(item)
            return items

        class Color(enum.Enum):
            RED, BLUE = 1, 2

        @dataclasses.dataclass
        class Tally:
            seen: list = dataclasses.field(default_factory=list)
            color: Color = Color.RED

            def __call__(self, item):
                self.seen.append(item * SCALE)
                return self

            def fail(self, item):
                raise KeyError(self(item))

        class Node:
            pass

        class Graph:
            def __init__(self):
                self.numbers = {Node(): number for number in range(50)}

            def number(self, node):
                return self.numbers.get(node)

        def is_missing(_, value=MISSING):
            return value is MISSING

        def draw(generator, _):
            return generator.random()

        def run(Pool):
            numbers, graph, shared, call = range(120), Graph(), [], Tally.__call__
            with Pool(2) as pool:
                changes = [{"rate": n} if n % 2 else {"depth": n} for n in numbers]
                yield list(pool.map(functools.partial(update, SETTINGS), changes))
                for function in (
                    Tally(), Tally().__call__, functools.partial(grow, []), functools.partial(grow, array.array("i")),
                    functools.partial(grow, collections.deque(maxlen=2)), functools.partial(draw, random.Random(1)),
                    functools.partial(next, iter(numbers)), functools.partial({}.setdefault, "key"), is_missing,
                ):
                    yield list(pool.map(function, numbers))
                    yield [future.result() for future in [pool.submit(function, n) for n in numbers]]
                tally = Tally()
                yield [repr(future.exception()) for future in [pool.submit(tally.fail, n) for n in numbers]]
                results = list(pool.map(grow, itertools.repeat(shared, 120)))
                yield results, len(set(map(id, results))), shared
                yield list(pool.map(call, [Tally(color=Color.BLUE) for _ in numbers], numbers))
                yield list(pool.map(graph.number, graph.numbers))
                result = pool.submit(tally, 1).result()
                yield type(result) is Tally, result.color is Color.RED, Tally.__call__ is call, SETTINGS
    """
    assert compare(local, tmp_path, script)[-1] == "(True, True, True, {'rate': -1, 'depth': -1})"


def test_a_worker_keeps_its_globals(local: LocalCluster, tmp_path: Path) -> None:
    script = """
        COUNT, LOG, MISSING = 0, [], object()

        class Model:
            made, kinds = 0, {}

            def __init_subclass__(kind):
                Model.kinds[kind.__name__] = kind

            def __init__(self):
                Model.made += 1
                self.weights = [0]

        class Linear(Model):
            pass

        MODEL = Model()
        OPTIMIZER = [MODEL.weights]

        def count(_=None):
            global COUNT
            COUNT += 1
            LOG.append(COUNT)

        def remember(item, seen=[], default=MISSING):
            seen.append(item)
            return len(seen), default is MISSING

        def train():
            OPTIMIZER[0][0] += Model().made
            return MODEL.weights

        def report():
            return COUNT, len(LOG), MODEL.weights, Model.made, MISSING is None or Model.kinds != {"Linear": Linear}

        def run(Pool):
            with Pool(1) as pool:
                for _ in range(3):
                    list(pool.map(count, range(100)))
                    yield pool.submit(report).result()
                    yield pool.submit(remember, 1).result(), pool.submit(train).result()
    """
    assert compare(local, tmp_path, script)[-2] == "(300, 300, [5], 3, False)"


def test_every_call_sees_what_the_initializer_has_set(local: LocalCluster, tmp_path: Path) -> None:
    write(tmp_path, {"shop.py": "RATE = 1\n\ndef rate():\n    return RATE\n"})
    script = """
        import dataclasses, functools, operator, random, sqlite3, shop
        from random import random as draw

        RATE, TABLE, GONE, DATABASE = 1, {}, 1, None
        lookup = TABLE.get

        class Config:
            level, names = 1, []

        def load(rate):
            global RATE, NEW, GONE, DATABASE
            RATE = NEW = TABLE["eur"] = Config.level = Config.added = shop.RATE = rate
            Config.names.append(rate)
            DATABASE = sqlite3.connect(":memory:")
            del GONE
            random.seed(rate)

        @dataclasses.dataclass
        class Job:
            def __call__(self):
                return RATE

            def query(self):
                return DATABASE.execute("select 7").fetchone(), self

        def logged(function):
            @functools.wraps(function)
            def wrapper():
                return function()
            return wrapper

        @logged
        def rate(): return RATE
        def table(): return TABLE
        def default(table=TABLE): return table, lookup("eur")
        def config(): return Config.level, Config.added, Config.names
        def new(): return NEW
        def gone(): return GONE
        def drawn(): return draw()
        def apply(function): return function()

        def raise_rate():
            global RATE
            RATE += 1

        def run(Pool):
            with Pool(1, initializer=functools.partial(load), initargs=[7]) as pool:
                for function in (rate, table, default, config, new, gone, drawn, Job(), Job().query, shop.rate, raise_rate, rate):
                    for future in (pool.submit(function), pool.submit(apply, function)):
                        yield repr(future.exception() or future.result())
    """
    assert compare(local, tmp_path, script)[:3] == ["7", "7", "{'eur': 7}"]


def test_globals_that_share_objects_are_never_torn_apart(cluster: coterie.Cluster, capsys: pytest.CaptureFixture[str]) -> None:
    names: dict[str, Any] = {}
    exec("MODEL = [[0]]; OPTIMIZER = [MODEL[0]]; touch = lambda: MODEL.append(1); check = lambda: MODEL[0] is OPTIMIZER[0]", names)
    with coterie.Executor(1, cluster=cluster) as single:
        assert [single.submit(names[name]).result(TIMEOUT) for name in ("touch", "check")] == [None, True]
    assert "dropped its changes to MODEL, because MODEL, OPTIMIZER share objects" in capsys.readouterr().err


def test_what_a_process_pool_cannot_run(local: LocalCluster, tmp_path: Path) -> None:
    """Lambdas and closures, and globals that change in the client."""
    write(
        tmp_path, {"shop.py": "RATE = 1\n\ndef load():\n    global RATE\n    RATE = 7\n\ndef price(net):\n    return lambda: net * RATE\n"}
    )
    script = """
        import coterie, coterie.joblib, joblib, shop

        RATE, FACTORS, CACHE = 1, [1], {}

        def load():
            global RATE
            RATE = 7
            shop.load()

        def counter():
            count = 0
            def step(_):
                nonlocal count
                count += 1
                return count
            return step

        def cached():
            return CACHE.setdefault("value", FACTORS[0]), FACTORS[0], RATE

        with coterie.Executor(1, initializer=load) as pool:
            print(set(pool.map(counter(), range(300))), pool.submit(lambda: RATE).result(), pool.submit(shop.price(2)).result())
            futures = [pool.submit(cached)]
            FACTORS[0] = RATE = 2
            futures.append(pool.submit(cached))
            futures[1].result()
            print(*(future.result() for future in futures))
            before = [pool.submit(lambda n: CACHE.setdefault("last", n), n).result() for n in (1, 2)]
            CACHE = {}
            print(before, pool.submit(lambda n: CACHE.setdefault("last", n), 3).result())
            try:
                with joblib.parallel_config(backend="coterie", executor=pool):
                    joblib.Parallel(initializer=load)([joblib.delayed(int)()])
            except ValueError as error:
                print(error)
    """
    assert local.script(tmp_path, script).splitlines() == [
        "{1} 7 14",
        "(1, 1, 7) (2, 2, 7)",
        "[1, 1] 3",
        "this loop uses workers that have started already: pass the initializer to their executor",
    ]
