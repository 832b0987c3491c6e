"""Objects that a script shares with modules."""

from pathlib import Path

import pytest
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
_WARNINGS = "import coterie, warnings; warnings.showwarning = lambda message, *_: print(str(message).partition(':')[0])"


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


def test_later_changes_arrive_and_conflicts_are_named(local: LocalCluster, tmp_path: Path) -> None:
    write(tmp_path, {"shop.py": _SHOP})
    script = f"""
        {_WARNINGS}
        from shop import SIZES, TABLE, find, load

        with coterie.Executor(1, initializer=load) as pool:
            for key in ("new", "new", "loaded"):
                TABLE[key] = TABLE.get(key, 0) + 1
                print(pool.submit(lambda: (TABLE["new"], find("new"), find("loaded"))).result())
            SIZES[0] = 5
            print(pool.submit(lambda: SIZES[0]).result())
    """
    assert local.script(tmp_path, script).splitlines() == [
        "(1, 1, 7)",
        "(2, 2, 7)",
        "both this process and the initializer or calls may have changed the same part of shop.TABLE, and workers take yours",
        "(2, 2, 1)",
        "shop.SIZES is different in workers, so the script's functions get a copy of yours, which those of shop do not see",
        "5",
    ]


def test_subclasses_and_registered_functions_are_warned_about(local: LocalCluster, tmp_path: Path) -> None:
    write(tmp_path, {"shop.py": _SHOP})
    script = f"""
        {_WARNINGS}
        import shop

        class Base: pass
        class Plugin(Base): pass

        @shop.register
        def plugin(): pass

        with coterie.Executor(1) as pool:
            pool.submit(lambda: (shop.report(), Base.__subclasses__())).result()
    """
    assert local.script(tmp_path, script).splitlines() == [
        "calls use __subclasses__(), but workers know Plugin only if the calls refer to them",
        "workers import your modules afresh, and lack the changes to shop.TABLE",
    ]


@pytest.mark.parametrize(
    ("call", "is_warned_about"),
    [
        ("globals().get('RATE')", True),
        ("[name in globals() for name in ['RATE']]", True),
        ("getattr(sys.modules[__name__], 'RATE', None)", True),
        ("getattr(sys.modules.get('__main__'), 'RATE', None)", True),
        ("getattr(__main__, 'RATE', None)", True),
        ("rates.of_script()", True),
        ("rates.own()", False),
        ("type(RATE).__name__ in sys.modules", False),
    ],
)
def test_globals_looked_up_by_name_are_warned_about(local: LocalCluster, tmp_path: Path, call: str, is_warned_about: bool) -> None:
    own = "import sys\nown = lambda: globals().get('own') is sys.modules[__name__].own\n"
    of_script = "of_script = lambda: getattr(sys.modules['__main__'], 'RATE', None)\n"
    write(tmp_path, {"rates.py": own + of_script * ("of_script" in call)})
    script = f"""
        {_WARNINGS}
        import __main__, rates, sys

        RATE = 7
        with coterie.Executor(1) as pool:
            pool.submit(lambda: {call}).result()
    """
    warnings = [line.partition(",")[0] for line in local.script(tmp_path, script).splitlines()]
    assert warnings == ["calls look up the script's globals by name"] * is_warned_about
