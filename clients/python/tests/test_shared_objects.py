"""Objects that a script shares with modules."""

from pathlib import Path

from clusters import LocalCluster, write
from test_process_pool import compare

_SHOP = """
import array, collections, os

class Options:
    def __init__(self):
        self.rate = self.depth = 1

MISSING, TABLE, SEEN, COUNTS, OPTIONS, SIZES = object(), {"gone": 0}, [], collections.Counter(), Options(), array.array("i", [0])
PATHS = {"code": __file__}

def find(key):
    return TABLE.get(key, MISSING)

def load():
    TABLE["loaded"] = OPTIONS.depth = SIZES[0] = 7

def see(item):
    SEEN.append(item)
    COUNTS[item] += 1

def report():
    return sorted(TABLE.items()), vars(OPTIONS), SEEN, COUNTS, SIZES

def register(function):
    TABLE[function.__name__] = function
"""


def test_a_script_and_its_modules_use_the_same_objects(local: LocalCluster, tmp_path: Path) -> None:
    write(tmp_path, {"shop.py": _SHOP, "local.py": "LIMITS = {'size': open('limit').read()}", "limit": "9"})
    script = """
        import dataclasses, os, shop
        from dataclasses import MISSING as NO_DEFAULT
        from local import LIMITS
        from shop import COUNTS, MISSING, OPTIONS, PATHS, SEEN, SIZES, TABLE as PRICES, find, load, report, see

        PRICES["script"] = OPTIONS.rate = 2
        del PRICES["gone"]
        COUNTS["script"] = 3

        class Holder:
            options = shop.OPTIONS

        def same(default=shop.MISSING, table=shop.TABLE):
            field = dataclasses.fields(dataclasses.make_dataclass("Row", ["a"]))[0]
            return find("z") is MISSING is default, table is shop.TABLE, Holder.options is shop.OPTIONS, field.default is NO_DEFAULT

        def read():
            return sorted(PRICES.items()), vars(OPTIONS), SEEN, COUNTS, SIZES, LIMITS, os.path.exists(PATHS["code"])

        def add(item):
            SEEN.append(item)

        def grow(items):
            items.append(0)
            return items

        def run(Pool):
            with Pool(1, initializer=load) as pool:
                for call in ([see, 1], [same], [read], [add, 2], [see, 3], [grow, SEEN], [read], [report]):
                    yield pool.submit(*call).result()
    """
    lines = compare(local, tmp_path, script)
    assert lines[1] == "(True, True, True, True)"
    assert lines[-1].startswith("([('loaded', 7), ('script', 2)], {'rate': 2, 'depth': 7}, [1, 2, 3]")


def test_markers_keep_their_identity_everywhere(local: LocalCluster, tmp_path: Path) -> None:
    write(tmp_path, {"shop.py": _SHOP})
    script = """
        import coterie, dataclasses, shop
        from pygments.lexers.python import PythonLexer
        from pygments.token import Name

        def closure(missing):
            return lambda given: (shop.find("z") is missing is given, sum(k is Name for k, _ in PythonLexer().get_tokens("a=b")))

        with coterie.Executor(1) as pool:
            print(pool.submit(closure(shop.MISSING), shop.MISSING).result(), pool.submit(shop.find, "z").result() is shop.MISSING)
        values = coterie.connect().map(lambda given: (given is dataclasses.MISSING, Name), [dataclasses.MISSING]).values()
        print(values[0][0], values[0][1] is Name)
    """
    assert local.script(tmp_path, script).splitlines() == ["(True, 2) True", "True True"]


def test_later_changes_arrive_and_conflicts_fail(local: LocalCluster, tmp_path: Path) -> None:
    write(tmp_path, {"shop.py": _SHOP})
    script = """
        import coterie, shop
        from shop import SIZES, TABLE, find, load

        with coterie.Executor(1, initializer=load) as pool:
            for key, value in (("new", 1), ("new", 2), ("loaded", 3), ("loaded", "text"), ("new", 3)):
                TABLE[key] = value
                future = pool.submit(lambda: (TABLE["new"], find("new"), find("loaded")))
                print(str(future.exception() or future.result()).partition(", and")[0])
        with coterie.Executor(1) as pool:
            for SIZES[0] in (4, 5):
                print(pool.submit(lambda: (SIZES[0], shop.report()[-1] is SIZES)).result())
    """
    conflict = "both the client and its workers have changed shop.TABLE"
    assert local.script(tmp_path, script).splitlines() == ["(1, 1, 7)", "(2, 2, 7)", "(2, 2, 7)", *[conflict] * 2, "(4, True)", "(5, True)"]


def test_subclasses_and_registered_functions_arrive(local: LocalCluster, tmp_path: Path) -> None:
    write(tmp_path, {"shop.py": _SHOP, "extra.py": "import shop\nclass Extra(shop.Options): pass"})
    script = """
        import coterie, extra, shop

        class Base: pass
        class First(Base): pass
        class Second(Base): pass
        class Third(First): pass
        class Own(shop.Options): pass

        @shop.register
        def plugin(item):
            return isinstance(item, Second)

        def look(item):
            return shop.find("plugin")(item), [[kind.__name__ for kind in base.__subclasses__()] for base in (Base, First, shop.Options)]

        def run(Pool):
            with Pool(1) as pool:
                yield pool.submit(look, Second()).result()
            for reused in (0, 1) * (Pool is coterie.Executor):
                job = coterie.connect().map(look, [Second()], cache=True, max_workers=1)
                assert (job.values(), job.status()["reused"]) == ([look(Second())], reused)
    """
    assert compare(local, tmp_path, script) == ["(True, [['First', 'Second'], ['Third'], ['Extra', 'Own']])"]


def test_a_global_that_is_looked_up_by_name_in_vain_fails_the_call(local: LocalCluster, tmp_path: Path) -> None:
    failing = [
        "globals().get('RATE')",
        "[name in globals() for name in ['RATE']]",
        "eval('RATE', globals())",
        "[name for name in globals() if name.isupper()]",
        "getattr(sys.modules[__name__], 'RATE', None)",
        "getattr(sys.modules.get('__main__'), 'RATE', None)",
        "vars(__main__).get('RATE')",
        "rates.of_script()",
    ]
    sound = {
        "rates.own()": True,
        "globals().get('nothing'), hasattr(__main__, 'nothing')": (None, False),
        "globals().update(NEW=2) or NEW": 2,
        "globals()['NEW'], globals()['SIZE'] + SIZE, __main__.SIZE": (2, 2, 1),
    }
    own = "import sys\nown = lambda: globals().get('own') is sys.modules[__name__].own\n"
    write(tmp_path, {"rates.py": own + "of_script = lambda: getattr(sys.modules['__main__'], 'RATE', None)\n"})
    script = f"""
        import __main__, coterie, rates, sys

        RATE, SIZE = 7, 1
        with coterie.Executor(1) as pool:
            for code in {failing}:
                print("keep such values in a dictionary" in str(pool.submit(eval(f"lambda: ({{code}})")).exception()) or code)
            for code in {list(sound)}:
                print(pool.submit(eval(f"lambda: ({{code}})")).result())
    """
    assert local.script(tmp_path, script).splitlines() == ["True"] * len(failing) + list(map(str, sound.values()))
