"""Scripts that must print the same with `coterie.Executor` as with `ProcessPoolExecutor`."""

import textwrap
from pathlib import Path
from typing import Any

import pytest
from clusters import TIMEOUT, LocalCluster, write

import coterie
from coterie._state._references import ANY_VARIABLE, References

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


def test_a_function_can_replace_itself_within_a_batch(local: LocalCluster, tmp_path: Path) -> None:
    script = """
        def sign(number):
            global sign
            if number == 500:
                sign = lambda number: -1
            return 1

        def run(Pool):
            with Pool(1) as pool:
                yield sum(pool.map(sign, range(2000)))
    """
    assert compare(local, tmp_path, script) == [str(501 - 1499)]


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


def test_a_change_to_one_global_leaves_the_others(local: LocalCluster, tmp_path: Path) -> None:
    script = """
        import random

        GENERATOR, COUNT = random.Random(1), 0

        def draw():
            global COUNT
            COUNT += 1
            return GENERATOR.random(), COUNT, ROUND is None, len(SHAPE)

        def run(Pool):
            global ROUND, SHAPE
            with Pool(1) as pool:
                for ROUND in range(3):
                    SHAPE = [ROUND]
                    yield pool.submit(draw).result()
    """
    assert len(set(compare(local, tmp_path, script))) == 3


def test_workers_share_no_default_generator_and_a_copied_one_is_named(local: LocalCluster, tmp_path: Path) -> None:
    script = """
        import coterie, logging, numpy, os, random, time, warnings
        from numpy.random import rand
        from random import random as draw

        logging.disable()
        rng, plain, unused, seeded = numpy.random.default_rng(), random.Random(1), random.Random(2), random.Random(3)

        def seed():
            seeded.seed(os.getpid())

        def call(_):
            time.sleep(0.05)
            return os.getpid(), rand(), draw(), seeded.random(), rng.random(), plain.random(), bool(unused)

        for count in (1, 2):
            with warnings.catch_warnings(record=True) as said, coterie.Executor(count, initializer=seed) as pool:
                rows = []
                while len({row[0] for row in rows}) < count:
                    rows += pool.map(call, range(10))
            print([len(set(column)) == len(rows) for column in list(zip(*rows))[1:6]])
            print(sorted(str(each.message).split("generator ")[1].split(":")[0] for each in said if "random numbers" in str(each.message)))
    """
    assert local.script(tmp_path, textwrap.dedent(script)).splitlines() == [
        str([True] * 5),
        "[]",
        str([True, True, True, False, False]),
        "['plain', 'rng']",
    ]


def test_a_single_worker_that_gets_a_new_generator_causes_no_warning(local: LocalCluster, tmp_path: Path) -> None:
    script = """
        import coterie, random, warnings

        def call():
            return rng.random()

        with warnings.catch_warnings(record=True) as said, coterie.Executor(1) as pool:
            for seed in range(3):
                rng = random.Random(seed)
                print(pool.submit(call).result() == random.Random(seed).random())
        print([str(each.message) for each in said])
    """
    assert local.script(tmp_path, textwrap.dedent(script)).split() == ["True", "True", "True", "[]"]


def test_workers_start_from_the_state_at_the_first_call(local: LocalCluster, tmp_path: Path) -> None:
    script = """
        import coterie, sys, warnings

        CONFIG = {}

        def load(names):
            global PATH
            PATH = CONFIG["path"], names

        def report():
            return CONFIG["rate"], PATH, sys.argv

        def run(Pool):
            CONFIG.update(rate=1, path="old")
            names = []
            with Pool(1, initializer=load, initargs=[names]) as pool:
                CONFIG.update(rate=2, path="new")
                names.append("ada")
                sys.argv[1:] = ["--fast"]
                yield pool.submit(report).result()
                CONFIG["rate"] = 3
                with warnings.catch_warnings(record=True) as caught:
                    warnings.simplefilter("always")
                    yield pool.submit(report).result(), pool.submit(report).result()
                assert [str(each.message)[:18] for each in caught] == ["CONFIG has changed"] * (Pool is coterie.Executor)
    """
    assert compare(local, tmp_path, script)[0].startswith("(2, ('new', ['ada']), [")


def test_settings_of_modules(local: LocalCluster, tmp_path: Path) -> None:
    core = """
        import logging, os, threading

        RATE, LOCK, LOG = 1, threading.Lock(), logging.getLogger(__name__)
        LIMIT: int = 1
        OPTIONS = {"depth": 1}
        SCALE = int(os.environ.get("SCALE", 1))
        HERE = os.path.dirname(__file__)
        CACHE = {}
        is_ready = False
        handle = None

        class Config:
            level = 1

        def report(options=OPTIONS):
            global is_ready, handle
            if not is_ready:
                is_ready, handle = True, threading.Lock()
            CACHE["handle"] = handle
            return RATE, LIMIT, options, SCALE, Config.level, handle.locked(), os.path.exists(HERE)
    """
    write(tmp_path, {"shop/__init__.py": "", "shop/core.py": textwrap.dedent(core)})
    script = """
        import shop.core
        from shop import core

        def run(Pool):
            core.report()
            shop.core.RATE = core.SCALE = core.Config.level = 5
            setattr(core, "LIMIT", 6)
            core.OPTIONS.update(depth=7)
            with Pool(1) as pool:
                yield pool.submit(core.report).result()
    """
    assert compare(local, tmp_path, script) == ["(5, 6, {'depth': 7}, 5, 5, False, True)"]


def test_decorators_of_functools(local: LocalCluster, tmp_path: Path) -> None:
    script = """
        import functools

        @functools.cache
        def fibonacci(n):
            return n if n < 2 else fibonacci(n - 1) + fibonacci(n - 2)

        @functools.singledispatch
        def show(value):
            return "other"

        @show.register
        def _(value: list):
            return [show(item) for item in value]

        class Box:
            @functools.cached_property
            def size(self):
                return fibonacci(10)

            @functools.lru_cache(maxsize=2, typed=True)
            def times(self, n):
                return self.size * n

        def report():
            return str(fibonacci.cache_info()), fibonacci.__name__, Box.times.cache_parameters(), show([[1]])

        def run(Pool):
            with Pool(1, initializer=fibonacci, initargs=[5]) as pool:
                yield list(pool.map(fibonacci, [30, 31])), pool.submit(show, [1]).result(), pool.submit(Box().times, 2).result()
                yield pool.submit(report).result()
    """
    assert "misses=32" in compare(local, tmp_path, script)[1]


def test_changes_of_both_sides_to_one_global_are_combined(local: LocalCluster, tmp_path: Path) -> None:
    script = """
        import functools, random

        MODEL, SQUARES, STATISTICS = {"generator": random.Random(1)}, {}, {"calls": 0}

        class Table:
            @functools.cached_property
            def size(self):
                return 3

        TABLE = Table()

        def square(n):
            STATISTICS["calls"] += 1
            return SQUARES.setdefault(n, n * n)

        def draw(n):
            return MODEL["generator"].random(), square(n), STATISTICS["calls"] - FIRST, TABLE.size

        def run(Pool):
            global FIRST
            FIRST = STATISTICS["calls"]
            with Pool(1) as pool, warnings.catch_warnings():
                warnings.filterwarnings("ignore", ".* workers keep what calls have stored")
                for n in range(3):
                    yield pool.submit(draw, n).result()
                    MODEL["round"] = TABLE.round = [square(-n) for _ in range(5)]

        import warnings
    """
    assert len(set(compare(local, tmp_path, script))) == 3


def test_a_change_of_calls_is_never_dropped(cluster: coterie.Cluster) -> None:
    names: dict[str, Any] = {}
    exec("import random; MODEL = [random.Random(1)]; draw = lambda: MODEL[0].random()", names)
    with coterie.Executor(1, cluster=cluster) as single:
        first = single.submit(names["draw"]).result(TIMEOUT)
        names["MODEL"].append(1)
        for _ in range(2):
            with pytest.raises(RuntimeError, match="both the client and its workers have changed MODEL"):
                single.submit(names["draw"]).result(TIMEOUT)
        names["MODEL"] = names["MODEL"].copy()
        assert single.submit(names["draw"]).result(TIMEOUT) == first


def test_globals_that_share_objects_are_never_torn_apart(cluster: coterie.Cluster) -> None:
    names: dict[str, Any] = {}
    exec("MODEL = [[0]]; OPTIMIZER = [MODEL[0]]; check = lambda: MODEL[0] is OPTIMIZER[0]", names)
    exec("touch = lambda: MODEL.append(1) or len(MODEL)", names)
    with coterie.Executor(1, cluster=cluster) as single:
        for size in (2, 3):
            assert single.submit(names["touch"]).result(TIMEOUT) == size
            with pytest.raises(RuntimeError, match="changed MODEL, which would be lost, because MODEL, OPTIMIZER share objects"):
                single.submit(names["check"]).result(TIMEOUT)


def test_what_a_process_pool_cannot_run(local: LocalCluster, tmp_path: Path) -> None:
    """Lambdas and closures, and globals that change in the client."""
    write(
        tmp_path, {"shop.py": "RATE = 1\n\ndef load():\n    global RATE\n    RATE = 7\n\ndef price(net):\n    return lambda: net * RATE\n"}
    )
    script = """
        import coterie, coterie.joblib, joblib, shop, warnings

        warnings.showwarning = lambda message, *_: print(message)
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
            CACHE = {}
            print(*(future.result() for future in [*futures, pool.submit(cached)]))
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
        "FACTORS has changed, and workers keep what calls have stored in CACHE: if that depends on FACTORS, define CACHE again",
        "(1, 1, 7) (1, 2, 7) (2, 2, 7)",
        "[1, 1] 3",
        "this loop uses workers that have started already: pass the initializer to their executor",
    ]


def test_variables_and_logging_that_the_script_has_set(local: LocalCluster, tmp_path: Path) -> None:
    own = "import logging, os\nMODE = os.getenv('MODE')\nlog = logging.getLogger('own')\n"
    own += "log.addHandler(logging.StreamHandler(os.sys.stdout))"
    write(tmp_path, {"own.py": own})
    script = """
        import logging, os
        os.environ["MODE"] = "fast"
        import own

        def work():
            logging.info("rate %d", 7, extra={"shop": "A"})
            logging.debug("hidden")
            logging.getLogger("loud").debug("shown", extra={"shop": "B"})
            own.log.warning("twice", extra={"shop": "C"})
            return own.MODE, os.environ["LATE"]

        def run(Pool):
            logging.basicConfig(level=logging.INFO, filename="log", filemode="w", format="%(name)s %(shop)s %(message)s", force=True)
            logging.getLogger("loud").setLevel(logging.DEBUG)
            with Pool(1) as pool:
                os.environ["LATE"] = "set"
                yield pool.submit(work).result()
            yield from open("log").read().splitlines()
    """
    assert compare(local, tmp_path, script) == ["twice", "('fast', 'set')", "root A rate 7", "loud B shown", "own C twice"]


def test_a_call_that_reads_an_inherited_variable_fails(local: LocalCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(local.environment, "SECRET", "hidden")
    script = """
        import os, coterie

        def read(how):
            try:
                return how and (os.getenv("SECRET") if how == "get" else "SECRET" in os.environ)
            except Exception:
                return "fallback"

        with coterie.Executor(1) as pool:
            worker = pool.submit(os.getpid).result()
            for how in (None, "get", "in", None):
                print(pool.submit(read, how).exception())
            print(pool.submit(os.getpid).result() == worker, pool.submit(os.getenv, "SECRET").result())
            print(pool.submit(lambda: (os.environ.pop("SECRET", None), read("get"))).result())
        with coterie.Executor(1, env={"SECRET": "given"}) as pool:
            print(pool.submit(read, "get").result())
        job = coterie.connect().map(read, [None, "get"], max_workers=1)
        job.wait()
        print([(index, text.splitlines()[-1]) for index, text in job.failures().items()])
    """
    error = "the call reads the variable SECRET, which workers do not get: pass env={'SECRET': os.environ['SECRET']}"
    durable = str([(1, f"RuntimeError: {error}")])
    assert local.script(tmp_path, script).splitlines() == ["None", error, error, "None", "True None", "(None, None)", "given", durable]


def test_every_way_to_read_an_inherited_variable_fails(local: LocalCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(local.environment, "APP_RATE", "5")
    script = """
        import os, subprocess, coterie
        KEY = "APP_RATE"
        reads = [
            lambda: os.environ.get("APP_" + "rate".upper(), "1"),
            lambda: os.getenv(KEY),
            lambda: os.environ.copy().get("APP_RATE", "1"),
            lambda: os.path.expandvars("$APP_RATE/out"),
            lambda: {name: value for name, value in os.environ.items() if name.startswith("APP_")},
        ]
        sound = [
            lambda: subprocess.call(["true"], env={**os.environ, "APP_": "1"}),
            lambda: subprocess.call(["true"], env=os.environ.copy()),
            lambda: (env := os.environ.copy()).update(APP_RATE="0") or int(env["APP_RATE"]),
            lambda: sum(name.startswith("SHOP_") for name in os.environ),
            lambda: int(os.getenv(KEY + "S", "0")),
        ]
        for read in reads:
            with coterie.Executor(1) as pool:
                print("the variable APP_RATE" in str(pool.submit(read).exception()))
        with coterie.Executor(1) as pool:
            print([pool.submit(each).result() for each in sound], type(pool.submit(lambda: os.environ.copy()).result()).__name__)
    """
    assert local.script(tmp_path, script).splitlines() == ["True"] * 5 + ["[0, 0, 0, 0, 0] dict"]


def test_only_a_computed_name_makes_every_variable_count() -> None:
    def names(code: str) -> set[str]:
        (references := References()).note_source(code.encode())
        return references.variables

    assert names("os.environ['A']; os.environ.get('B', 1); os.getenv('C', c); os.environ['D'] = x; 'E' in os.environ") == set("ABCDE")
    assert all(ANY_VARIABLE in names(code) for code in ("os.getenv('A' + b)", "os.environ[a]", "a in os.environ", "dict(os.environ)"))


def test_edited_package_data(local: LocalCluster, tmp_path: Path) -> None:
    write(tmp_path, {"shop/__init__.py": "import pathlib\nDATA = pathlib.Path(__file__).parent / 'data'", "shop/data/a": ""})
    script = """
        import shop

        def read():
            return sorted((path.name, path.read_text()) for path in shop.DATA.iterdir())

        def run(Pool):
            (shop.DATA / "a").write_text("1")
            with Pool(1) as pool:
                yield pool.submit(read).result()
                (shop.DATA / "a").write_text("2")
                (shop.DATA / "b").write_text("3")
                yield pool.submit(read).result()
                (shop.DATA / "b").unlink()
                yield pool.submit(read).result()
    """
    assert compare(local, tmp_path, script) == ["[('a', '1')]", "[('a', '2'), ('b', '3')]", "[('a', '2')]"]


def test_classes_are_registered_once(local: LocalCluster, tmp_path: Path) -> None:
    script = """
        import copyreg

        NAMES, MADE = [], []

        class Shape:
            ids, count = {}, 0

            def __init_subclass__(kind):
                Shape.ids[kind.__name__] = len(Shape.ids)
                Shape.count += 1
                NAMES.append(kind.__name__)
                copyreg.pickle(kind, lambda shape: (kind, ()))

        class Counted(type):
            def __init__(kind, name, *rest):
                MADE.append(name)

        class Keyed:
            keys = []

            def __init_subclass__(kind, key):
                Keyed.keys.append(key)

        class Circle(Shape): pass
        class Square(Shape): pass
        class Plain(metaclass=Counted): pass
        class First(Keyed, key="first"): pass

        def look(item):
            return Shape.ids, Shape.count, NAMES, MADE, Keyed.keys, type(item) in copyreg.dispatch_table

        def run(Pool):
            with Pool(1) as pool:
                for kind in Square, Circle, Plain, First, Square:
                    yield pool.submit(look, kind()).result()
    """
    assert compare(local, tmp_path, script)[0] == "({'Circle': 0, 'Square': 1}, 2, ['Circle', 'Square'], ['Plain'], ['first'], True)"


def test_a_registry_that_the_initializer_uses(local: LocalCluster, tmp_path: Path) -> None:
    script = """
        NAMES = []

        class Shape:
            def __init_subclass__(kind):
                NAMES.append(kind.__name__)

        class Circle(Shape): pass

        def names(_=None):
            return NAMES

        def run(Pool):
            with Pool(1, initializer=names) as pool:
                yield pool.submit(names, Circle()).result()
    """
    assert compare(local, tmp_path, script) == ["['Circle']"]


def test_a_worker_has_the_identity_in_its_name(local: LocalCluster, tmp_path: Path) -> None:
    script = """
        def identify():
            process = multiprocessing.current_process()
            return len(process._identity), process.name.endswith(f"-{process._identity[0]}")

        def run(Pool):
            with Pool(1) as pool:
                yield pool.submit(identify).result()
    """
    assert compare(local, tmp_path, script) == ["(1, True)"]


def test_a_registry_in_a_module(local: LocalCluster, tmp_path: Path) -> None:
    shop = """
        NAMES, IMPORTED, SAME = [], [], {}

        class Base:
            ids = {}

            def __init_subclass__(kind):
                Base.ids[kind.__name__] = len(Base.ids)
    """
    write(tmp_path, {"shop.py": textwrap.dedent(shop)})
    script = """
        import coterie, shop
        from shop import IMPORTED

        class Shape:
            def __init_subclass__(kind):
                shop.NAMES.append(kind.__name__)
                shop.SAME[kind.__name__] = True
                IMPORTED.append(kind.__name__)

        class Item(shop.Base): pass
        class Circle(Shape): pass
        class Square(Shape): pass

        def look(item):
            return shop.NAMES, shop.SAME, shop.IMPORTED, shop.Base.ids

        def run(Pool):
            with Pool(1) as pool:
                for kind in Item, Square, Circle:
                    yield pool.submit(look, kind()).result()
                if Pool is coterie.Executor:  # A process pool cannot load a later class.
                    later = type("Later", (shop.Base,), {})
                    assert pool.submit(look, later()).result()[3] == shop.Base.ids
                    del shop.Base.ids["Later"]
    """
    assert len(set(compare(local, tmp_path, script))) == 1
