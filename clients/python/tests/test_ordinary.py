"""Short ordinary programs give the output of a process pool, or a warning or error that names the remedy."""

import os
import subprocess
import sys
from dataclasses import dataclass, field
from pathlib import Path

import pytest
from clusters import CLIENT, TIMEOUT, LocalCluster, write


@dataclass
class Program:
    #: The script's top level, and what it prints within `with Pool() as pool`.
    head: str
    result: str
    files: dict[str, str] = field(default_factory=dict)
    #: What the script does first under its guard.
    before: str = "pass"
    options: str = ""
    is_spawning: bool = False
    #: None if the output must be equal, without a warning.
    remedy: str | None = None


SHIPPING = "files=, or with workdir="
PROGRAMS = {
    "class attribute": Program(
        "from model import Model\nModel.scale = 3",
        "list(pool.map(Model().run, [1, 2]))",
        {"model.py": "class Model:\n scale = 1\n def run(self, x): return self.scale * x"},
    ),
    "settings object": Program(
        "from config import settings, price\nsettings.vat = 0.25",
        "list(pool.map(price, [100]))",
        {"config.py": "class Settings: vat = 0.0\nsettings = Settings()\ndef price(x): return x * (1 + settings.vat)"},
    ),
    "plugin": Program(
        "import rules, house_rules",
        "list(pool.map(rules.check, [-1]))",
        {
            "rules.py": "RULES = []\ndef check(x): return [rule.__name__ for rule in RULES if rule(x)]",
            "house_rules.py": "from rules import RULES\ndef negative(x): return x < 0\nRULES.append(negative)",
        },
    ),
    "setting of a library": Program(
        "import decimal\ndecimal.getcontext().rounding = decimal.ROUND_HALF_UP\ndef cents(x): return round(decimal.Decimal(x), 2)",
        "list(pool.map(cents, ['2.665']))",
        is_spawning=True,
    ),
    "inherited variable": Program(
        "import conf",
        "pool.submit(conf.scale, 2).result()",
        {"conf.py": "import os\ndef read(name): return int(os.environ.get(name, 1))\nRATE = read('RATE')\ndef scale(x): return RATE * x"},
        options="env={'RATE': '7'}",
    ),
    "file beside a module": Program(
        "import lookup",
        "pool.submit(lookup.rate).result()",
        {
            "lookup.py": "import pathlib\nP = pathlib.Path(__file__).with_name('rate')\nR = P.exists()\ndef rate(): return R",
            "rate": "1.1",
        },
        remedy=SHIPPING,
    ),
    "ignored data": Program(
        "import glob",
        "pool.submit(glob.glob, 'data/*/*').result()",
        {".gitignore": "data/", "data/a/1": ""},
        "pass",
        "workdir='.'",
        remedy=SHIPPING,
    ),
    "relative path": Program("import pathlib", "pool.submit(pathlib.Path('rate').read_text).result()", {"rate": "7"}, remedy=SHIPPING),
    "import from a plain folder": Program(
        "def clean(x):\n from steps.clean import tidy\n return tidy(x)",
        "pool.submit(clean, ' a').result()",
        {"steps/clean.py": "tidy = str.strip"},
    ),
    "rename": Program(
        "import glob, os",
        "pool.submit(os.rename, 'in/1', 'done/1').result(), sorted(glob.glob('*/1'))",
        {"in/1": ""},
        before="os.mkdir('done')",
        options="workdir='.', out='.'",
        remedy="do that in the client",
    ),
    "two stages": Program(
        "import glob, os, pathlib",
        "list(pool.map(pathlib.Path.touch, [pathlib.Path('parts/1')])), pool.submit(glob.glob, 'parts/*').result()",
        before="os.mkdir('parts'); open('parts/0', 'w').close()",
        options="out='.'",
        remedy=SHIPPING,
    ),
    "checkpoint": Program(
        "import pickle\nclass Model: pass\ndef train(): return pickle.dumps(Model())", "type(pickle.loads(pool.submit(train).result()))"
    ),
    "name of the process": Program(
        "def is_main(): return multiprocessing.current_process().name == 'MainProcess'", "pool.submit(is_main).result()"
    ),
    "debug logging": Program(
        "import logging, sys", "pool.submit(logging.debug, 'here').result()", before="logging.basicConfig(level='DEBUG', stream=sys.stdout)"
    ),
    "manager": Program(
        "",
        "pool.submit(items.append, 1).result(), len(items)",
        before="items = multiprocessing.Manager().list()",
        # Only a pod has a /tmp of its own, which hides the manager's socket.
        remedy="return the values" if os.geteuid() == 0 else None,
    ),
    "shared memory": Program(
        "from multiprocessing.shared_memory import SharedMemory\ndef size(name): return SharedMemory(name).size",
        "pool.submit(size, block.name).result()",
        before="block = SharedMemory(create=True, size=8); __import__('atexit').register(block.unlink)",
        # Only a pod has a /dev/shm of its own.
        remedy="FileNotFoundError: [Errno 2] workers cannot open the client's SharedMemory" if os.geteuid() == 0 else None,
    ),
    "shared counter": Program(
        "COUNT = multiprocessing.Value('i')\ndef add(): COUNT.value += 1",
        "pool.submit(add).result(), COUNT.value",
        remedy="return the values",
    ),
    "shared counter without a lock": Program(
        "COUNT = multiprocessing.RawValue('i')\ndef add(): COUNT.value += 1",
        "pool.submit(add).result(), COUNT.value",
        remedy="return the values",
    ),
}


def run(program: Program, pool: str, directory: Path, environment: dict[str, str]) -> subprocess.CompletedProcess[str]:
    context = f"multiprocessing.get_context({'spawn' if program.is_spawning else 'fork'!r})"
    guarded = f"if __name__ == '__main__':\n {program.before}\n with {pool.format(context)} as pool: print({program.result})"
    write(directory, program.files | {"main.py": f"import concurrent.futures, coterie, multiprocessing\n{program.head}\n{guarded}"})
    environment = environment | {"PYTHONPATH": str(CLIENT / "src"), "RATE": "7"}
    return subprocess.run(
        [sys.executable, "-u", "main.py"], cwd=directory, env=environment, capture_output=True, text=True, timeout=TIMEOUT
    )


@pytest.mark.parametrize("name", PROGRAMS)
def test_a_program_is_equal_or_reported(name: str, local: LocalCluster, tmp_path: Path) -> None:
    program = PROGRAMS[name]
    theirs = run(program, "concurrent.futures.ProcessPoolExecutor(1, {})", tmp_path / "theirs", local.environment)
    ours = run(
        program, f"coterie.Executor(1, {{}}, {program.options.replace('{', '{{').replace('}', '}}')})", tmp_path / "ours", local.environment
    )
    assert theirs.returncode == 0, theirs.stderr
    if program.remedy is None:
        assert (ours.stdout, ours.stderr) == (theirs.stdout, "")
    else:
        assert program.remedy in ours.stderr, (ours.stdout, theirs.stdout)
