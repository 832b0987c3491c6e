"""Workers run the code that the client has loaded."""

import textwrap
from pathlib import Path

import pytest
from clusters import LocalCluster, write

_FILES = {
    "shop/__init__.py": "",
    "shop/prices.py": "RATE = 1\n\ndef version(_=None):\n    return 'v1', RATE\n",
    "shop/data-files/rates.json": "{}",
    "shop/data-files/cluster.key": "secret",
    "shop/.env": "secret",
}
_REMEDIES = "if calls need them, repeat them in an initializer=, or make them at the top of the script and pass a spawn mp_context="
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


def test_code_that_cannot_be_shipped_is_named(local: LocalCluster, tmp_path: Path) -> None:
    write(tmp_path, _FILES)
    script = """
        os.remove(prices.__spec__.cached)
        edit("v1", "v2")
        coterie._shipping._modules.DATA_BYTES = 1
        with warnings.catch_warnings(record=True) as caught, coterie.Executor(1) as pool:
            pool.submit(int)
        print(*(warning.message for warning in caught), sep="\\n")
    """
    changed, large = local.script(tmp_path, _START + script).splitlines()
    assert changed.endswith(
        "prices.py has changed since it was imported, so workers get another version of version: reload the module shop.prices"
    )
    assert large.startswith("the package shop has more than") and large.endswith("pass workdir=")


def test_settings_that_cannot_be_carried_over_are_named(local: LocalCluster, tmp_path: Path) -> None:
    rates = "import random\nRATE = 1\nGUARD = MODEL = None\n\ndef configure(rate):\n    global RATE, MODEL\n"
    rates += "    RATE, MODEL = rate, random.Random()\n    random.seed(rate)\n"
    write(tmp_path, _FILES | {"rates.py": rates})
    script = """
        import rates, threading

        rates.configure(5)
        rates.GUARD, prices.RATE = threading.Lock(), 5
        with warnings.catch_warnings(record=True) as caught, coterie.Executor(1) as pool:
            print(pool.submit(prices.version).result())
            importlib.reload(prices)
            print(pool.submit(prices.version).result())
        print(*(warning.message for warning in caught), sep="\\n")
    """
    assert local.script(tmp_path, _START + script).splitlines() == [
        "('v1', 5)",
        "('v1', 1)",
        "workers get the globals that rates.configure has set, but not its other effects: call it in an initializer=",
        f"workers import your modules afresh, and lack the changes to rates.GUARD, rates.MODEL: {_REMEDIES}",
    ]


@pytest.mark.parametrize("first", ["coterie", "rules, house_rules"])
def test_changes_that_do_not_arrive_are_named_once(first: str, local: LocalCluster, tmp_path: Path) -> None:
    """Caches, and what a worker gets in other ways, are not named."""
    model = """
        import dataclasses, functools, os, time
        from sys import path
        import rules, builtin_rules

        @dataclasses.dataclass
        class Settings:
            vat: float = 0
            level: int = 0
            merged: int = 0

        class Model:
            scale, memo = 1, {}

            @functools.cached_property
            def size(self):
                return 1

            def run(self, n):
                return self.memo.setdefault(n, object) and settings.vat

        settings, other, model, STARTED, HERE, CACHE = Settings(), Settings(), Model(), time.time(), os.getcwd(), {}

        def load(name):
            if name not in CACHE:
                CACHE[name] = Settings()
            return CACHE[name]

        def prepare():
            setattr(settings, "level", 2)
    """
    rules = "RULES, BUILTIN = [], []\ndef rule(f):\n    if f not in RULES:\n        RULES.append(f)\n    return f"
    files = {"rules.py": rules, "house_rules.py": "import rules\n@rules.rule\ndef negative(): pass", "unused.py": "class A: pass"}
    write(tmp_path, files | {"model.py": textwrap.dedent(model), "builtin_rules.py": "import rules\nrules.BUILTIN.append(abs)"})
    script = f"""
        import {first}
        import coterie, house_rules, sys, warnings
        from model import Model, load, model, other, prepare, settings
        from unused import A

        warnings.showwarning = lambda message, *_: print(message)
        settings.vat = Model.scale = A.size = settings.level = other.merged = 3
        model.run(1), model.size, load("a"), sys.path.append("elsewhere")
        with coterie.Executor(2, initializer=prepare) as pool:
            list(pool.map(lambda n: (Model().run(n), other.merged), range(2, 50)))
    """
    names = "model.Model.scale, model.settings.vat, rules.RULES"
    assert local.script(tmp_path, script) == f"workers import your modules afresh, and lack the changes to {names}: {_REMEDIES}\n"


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
