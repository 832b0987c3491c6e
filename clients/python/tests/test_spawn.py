"""Scripts that must print the same with `coterie.Executor` as with `ProcessPoolExecutor`, both with a `spawn` context."""

import multiprocessing
import os
import subprocess
import sys
import textwrap
from concurrent.futures.process import BrokenProcessPool
from pathlib import Path

import pytest
from clusters import CLIENT, TIMEOUT, LocalCluster, write

import coterie

_FILES = {
    "shop/__init__.py": "",
    "shop/config.py": "import types\nsettings, RATE, RULES = types.SimpleNamespace(vat=0), 1, []",
    "shop/house_rules.py": "from . import config\nconfig.RULES.append('negative')",
}
_SCRIPT = """
    import concurrent.futures, coterie, dataclasses, decimal, multiprocessing, os, pickle, sys, threading
    from shop import config, house_rules

    config.settings.vat = 0.25
    decimal.getcontext().rounding = decimal.ROUND_HALF_UP
    LOCK, MODE, SEEN = threading.Lock(), "imported", []

    @dataclasses.dataclass
    class Order:
        total: object

        def report(self):
            return report(self)

    def report(order):
        with LOCK:
            SEEN.append(order.total)
        rounded = decimal.Decimal("2.665").quantize(decimal.Decimal("0.01"))
        return Order((config.settings.vat, config.RATE, config.RULES, rounded, MODE, SEEN, sys.argv[1:], pickle.loads(pickle.dumps(order))))

    def load(name):
        SEEN.append(name)

    if __name__ == "__main__":
        MODE = config.RATE = "set under the guard"
        for Pool in coterie.Executor, concurrent.futures.ProcessPoolExecutor:
            with Pool(1, multiprocessing.get_context("spawn"), load, ["first"], max_tasks_per_child=2) as pool:
                # One at a time, because the standard pool can hang if calls wait while a process is replaced.
                results = [pool.submit(Order(total).report).result() for total in range(3)]
                print(results, type(results[0]) is Order, type(pool.submit(lambda: 1).exception()))
"""


@pytest.mark.parametrize("command", ["run-it.py", "-m shop.tool"])
@pytest.mark.skipif(sys.version_info < (3, 11), reason="the standard executor has no max_tasks_per_child")
def test_workers_import_the_script(command: str, local: LocalCluster, tmp_path: Path) -> None:
    write(tmp_path, _FILES | {"shop/tool.py" if "-m" in command else command: textwrap.dedent(_SCRIPT)})
    words, variables = [sys.executable, *command.split(), "--fast"], local.environment | {"PYTHONPATH": str(CLIENT / "src")}
    done = subprocess.run(words, cwd=tmp_path, env=variables, capture_output=True, text=True, timeout=TIMEOUT)
    assert (done.returncode, done.stderr) == (0, "")
    ours, theirs = done.stdout.splitlines()
    assert ours == theirs
    assert "(0.25, 1, ['negative'], Decimal('2.67'), 'imported', ['first', 2], ['--fast']" in ours


def test_a_script_finds_its_files_and_needs_a_guard(local: LocalCluster, tmp_path: Path) -> None:
    write(tmp_path, {"rate": "7"})
    script = """
        import coterie, multiprocessing, pathlib

        assert pathlib.Path(__file__).with_name("rate").read_text() == "7"
        with coterie.Executor(1, multiprocessing.get_context("forkserver"), workdir=".") as pool:
            print(pool.submit(int).exception())
    """
    assert local.script(tmp_path, script).endswith('do that under if __name__ == "__main__":\n')


def test_arguments_and_errors_are_those_of_a_process_pool(cluster: coterie.Cluster, pool: coterie.Executor) -> None:
    with pytest.raises(ValueError, match="fork"):
        coterie.Executor(1, multiprocessing.get_context("fork"), max_tasks_per_child=1, cluster=cluster)
    with pytest.raises(ValueError, match="greater than 0"):
        coterie.Executor(max_tasks_per_child=0, cluster=cluster)
    assert isinstance(pool.submit(os._exit, 1).exception(TIMEOUT), BrokenProcessPool)
