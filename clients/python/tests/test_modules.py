"""Workers run the code that the client has loaded."""

import textwrap
from pathlib import Path

import pytest
from clusters import LocalCluster, write
from test_process_pool import compare

_FILES = {
    "shop/__init__.py": "",
    "shop/prices.py": "RATE = 1\n\ndef version(_=None):\n    return 'v1', RATE\n",
    "shop/data-files/rates.json": "{}",
    "shop/data-files/cluster.key": "secret",
    "shop/.env": "secret",
}
_START = """
        import importlib, os, pathlib, sys, warnings, coterie
        from shop import prices

        def edit(old, new):
            path = pathlib.Path(prices.__file__)
            later = path.stat().st_mtime + 2  # Python compares whole seconds.
            path.write_text(path.read_text().replace(old, new))
            os.utime(path, (later, later))

        coterie._errors.log.disabled = True
"""


@pytest.mark.parametrize("workdir", [None, "."])
def test_an_edit_counts_once_it_is_reloaded(workdir: str | None, local: LocalCluster, tmp_path: Path) -> None:
    write(tmp_path, _FILES)
    script = f"""
        def data():
            folder = pathlib.Path(prices.__file__).parent
            return [(path.name, path.read_text()) for path in folder.glob("data-files/*")], {workdir is None} and (folder / ".env").exists()

        coterie._pools._lane.MAX_SHARDS = 2  # Each new job would read the disk again.
        edit("RATE = 1", "RATE = 2")
        with coterie.Executor(1, workdir={workdir!r}) as pool:
            print(pool.submit(prices.version).result(), pool.submit(data).result())
            edit("v1", "v2")
            before = [pool.submit(prices.version) for _ in range(2)]
            coterie._pools._lane.MAX_SHARDS = 100
            before += [pool.submit(prices.version) for _ in range(20)]
            importlib.reload(prices)
            print(pool.submit(prices.version).result(), {{future.result() for future in before}})
    """
    assert local.script(tmp_path, _START + script) == "('v1', 1) ([('rates.json', '{}')], False)\n('v2', 2) {('v1', 1)}\n"


def test_a_call_that_needs_code_or_data_which_cannot_be_shipped_fails(local: LocalCluster, tmp_path: Path) -> None:
    write(tmp_path, _FILES)
    script = """
        os.remove(prices.__spec__.cached)
        edit("v1", "v2")
        coterie._shipping._modules.DATA_BYTES = 1
        with coterie.Executor(1) as pool:
            print(pool.submit(lambda: prices.RATE).result())
            print(pool.submit(prices.version).exception())
            print(pool.submit(lambda: list(pathlib.Path(prices.__file__).parent.glob("*/*.json"))).exception())
    """
    rate, changed, large = local.script(tmp_path, _START + script).splitlines()
    assert rate == "1" and changed.endswith("prices.py has changed since it was imported: reload the module shop.prices")
    assert "rates.json, which its worker does not have" in large and "workdir=" in large


def test_only_a_call_that_uses_an_unsendable_setting_fails(local: LocalCluster, tmp_path: Path) -> None:
    rates = """
        import random, sqlite3
        RATE = 1
        GUARD = MODEL = None

        class Database:
            def __init__(self):
                self.is_open, self.handle = False, None

            def open(self):
                self.is_open, self.handle = True, sqlite3.connect(":memory:")

            def query(self):
                return (self.is_open or self.open(), self.handle.execute("select 7").fetchone())[1]

        database = Database()

        def configure(rate):
            global RATE, MODEL
            RATE, MODEL = rate, random.Random(rate)
            random.seed(rate)

        def guarded():
            return GUARD is not None

        def size():
            return len(Database.large)
    """
    write(tmp_path, _FILES | {"rates.py": textwrap.dedent(rates)})
    script = """
        import coterie.joblib, joblib, rates, threading

        rates.configure(5), rates.database.query()
        rates.GUARD, prices.RATE = threading.Lock(), 5
        setattr(rates.Database, "large", bytes(33 << 20))
        with coterie.Executor(1) as pool:
            print(pool.submit(lambda: (prices.version(), rates.MODEL.random(), rates.database.query())).result()[::2])
            for function in (rates.guarded, lambda: rates.guarded(), rates.size):
                print(str(pool.submit(function).exception()).partition(",")[0])
            with joblib.parallel_config("coterie", executor=pool):
                try:
                    joblib.Parallel()([joblib.delayed(rates.guarded)()])
                except RuntimeError as error:
                    print(str(error).partition("because ")[2])
            importlib.reload(prices)
            print(pool.submit(prices.version).result())
        with coterie.Executor(1, initializer=lambda: setattr(rates, "GUARD", threading.Lock())) as pool:
            print(pool.submit(rates.guarded).result())
    """
    assert local.script(tmp_path, _START + script).splitlines() == [
        "(('v1', 5), (7,))",
        *["the call uses rates.GUARD"] * 2,
        "the call uses rates.Database.large",
        "its value cannot be sent (cannot pickle '_thread.lock' object): set it in an initializer=",
        "('v1', 1)",
        "True",
    ]


def test_an_effect_on_an_installed_package_is_named(local: LocalCluster, tmp_path: Path) -> None:
    write(tmp_path, {"rates.py": "import joblib\nRATE = 1\ndef configure(rate):\n global RATE\n RATE = rate\n joblib.cpu_count()"})
    script = """
        import coterie, rates, warnings
        rates.configure(5)
        with warnings.catch_warnings(record=True) as caught:
            coterie._shipping._modules.OwnModules(None, has_initializer=False, sends_settings=True).snapshot()
        print(*(each.message for each in caught))
    """
    assert "rates.configure has set, but not the effect of its joblib.cpu_count()" in local.script(tmp_path, script)


@pytest.mark.parametrize("first", ["coterie", "rules, house_rules"])
def test_changes_to_modules_arrive(first: str, local: LocalCluster, tmp_path: Path) -> None:
    model = """
        import dataclasses, functools, os, time
        from sys import path
        import rules

        @dataclasses.dataclass
        class Settings:
            vat: float = 0
            level: int = 0

        class Model:
            scale, memo = 1, {}

            @functools.cached_property
            def size(self):
                return 1

            def run(self, n):
                return self.memo.setdefault(n, n) * self.scale * settings.vat

        settings, model, STARTED, HERE, CACHE = Settings(), Model(), time.time(), os.getcwd(), {}
        TABLE, ACTIONS = {"a": Settings(), "own": settings}, {"level": lambda: LEVEL}
        LEVEL = 0

        def load(name):
            if name not in CACHE:
                CACHE[name] = Settings()
            return CACHE[name]

        def prepare():
            global LEVEL
            LEVEL = settings.level = settings.level + 2
    """
    files = {
        "model.py": textwrap.dedent(model),
        "rules.py": "RULES, NAMES = [], []\ndef rule(f):\n    RULES.append(f), NAMES.append(f.__name__)\n    return f",
        "house_rules.py": "import rules\n@rules.rule\ndef negative(): pass",
        "late.py": "from model import settings\nDOUBLE = settings.vat * 2",
        "unused.py": "import os\nclass A: pass\nif 'COTERIE_NODE' in os.environ: os._exit(1)",
    }
    write(tmp_path, files)
    script = f"""
        import {first}
        import coterie, house_rules, model, rules, sys
        from model import Model, load, prepare, settings
        from unused import A

        settings.vat = Model.scale = A.size = settings.level = model.TABLE["a"].vat = 3
        model.ACTIONS.update(size=len)
        model.model.run(1), model.model.size, load("a"), sys.path.append("elsewhere"), rules.NAMES.append("script")
        import late

        def look(n):
            import house_rules
            registered = [rule.__name__ for rule in rules.RULES], rules.NAMES
            return Model().run(n), model.TABLE, model.TABLE["own"] is model.settings, model.ACTIONS["level"](), registered, late.DOUBLE

        def scale(_):
            return model.TABLE["a"].vat

        def run(Pool):
            with Pool(1, initializer=prepare) as pool:
                yield pool.submit(look, 2).result()
            for vat, reused in [(4, 0), (4, 1), (3, 0)] * (Pool is coterie.Executor):
                model.TABLE["a"].vat, A.size, coterie._errors.log.disabled = vat, reused, True
                globals()[f'Unused{{reused}}'] = type('Unused', (), {{'__module__': '__main__'}})
                job = coterie.connect().map(scale, [{len(first)}], cache=True, max_workers=1)
                assert (job.values(), job.status()["reused"]) == ([vat], reused)
    """
    table = "{'a': Settings(vat=3, level=0), 'own': Settings(vat=3, level=5)}"
    assert compare(local, tmp_path, script) == [f"(18, {table}, True, 5, (['negative'], ['negative', 'script']), 6)"]


def test_autoreload(local: LocalCluster, tmp_path: Path) -> None:
    """IPython patches an edited function in place, and reloads the module for other edits."""
    write(tmp_path, _FILES)
    script = """
        from IPython.core.interactiveshell import InteractiveShell

        os.environ["IPYTHONDIR"] = os.path.abspath("ipython")
        shell = InteractiveShell.instance(user_ns={"prices": prices, "pool": coterie.Executor(1)})
        shell.run_cell("%load_ext autoreload\\n%autoreload 2")
        for old, new in (("", ""), ("v1", "v2"), ("RATE = 1", "RATE = int('2')"), ("v2", "v3")):
            edit(old, new)
            shell.run_cell("print(prices.version(), pool.submit(prices.version).result())")
    """
    versions = [("v1", 1), ("v2", 1), ("v2", 2), ("v3", 2)]
    assert local.script(tmp_path, _START + script).splitlines() == [f"{version} {version}" for version in versions]
