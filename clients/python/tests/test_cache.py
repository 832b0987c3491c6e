"""`Cluster.map` with the result cache."""

import pickle
import re
import subprocess
import sys
from pathlib import Path

import pytest
from clusters import CLIENT, TIMEOUT, LocalCluster, write
from test_packages import install

from coterie import JobFailed
from coterie._shipping._cache_files import _read_module

MODEL = """
import abc, dataclasses, enum, functools, typing
T = typing.TypeVar("T")
WORDS, NOTHING, FACTOR = {"one", "two", "three", ("four", 4)}, object(), 2

class Colour(enum.Enum):
    RED = "red"

class Shape(abc.ABC, typing.Generic[T]):
    @abc.abstractmethod
    def area(self): ...
    @abc.abstractmethod
    def corners(self): ...

@dataclasses.dataclass
class Square(Shape):
    side: int
    tags = frozenset("abcdef")
    def area(self):
        return self.side**2
    def corners(self):
        return 4

@functools.cache
def helper(word):
    return word in {"five", "six", "seven"} or word in WORDS

def work(square, words, default=NOTHING):
    words.add("more")
    return square.area() * FACTOR, helper("one"), Colour.RED, default is NOTHING, len(words), Square(1)
"""
DIGEST = """
import hashlib
from coterie._shipping._packing import PackedFunction, Packer
from coterie._state._values import flatten, join
for _ in range(2):
    function = PackedFunction(Packer(is_stable=True), functools.partial(work, default=None))
    print(hashlib.sha256(flatten(join(function.function, *function.call(((Square(3), set("ghijkl")), {}))))[0]).hexdigest())
"""


def test_pickles_differ_if_and_only_if_calls_do() -> None:
    def digests(model: str, seed: int) -> set[str]:
        variables = {"PYTHONPATH": str(CLIENT / "src"), "PYTHONHASHSEED": str(seed)}
        return set(subprocess.check_output([sys.executable, "-c", model + DIGEST], env=variables, text=True, timeout=TIMEOUT).split())

    moved = "# A comment.\nUNUSED = 1\n" + MODEL.replace('    words.add("more")', '\n    # Another.\n    words.add(  "more")')
    found = digests(MODEL, 1) | digests(MODEL, 2) | digests(moved, 1)
    assert len(found) == 1
    edits = {"side**2": "side**3", "object(), 2": "object(), 2.0", '"six"': '"ten"', '"two"': '"ten"', '"red"': '"rot"'}
    assert len(found.union(*(digests(MODEL.replace(old, new), 1) for old, new in edits.items()))) == 1 + len(edits)


def test_equal_calls_are_reused_and_changed_code_is_not(local: LocalCluster, tmp_path: Path) -> None:
    submit = """
import sys
sys.path += ["site-packages", "elsewhere"]
import coterie, logging
logging.disable()  # A miss is explained.

def call(square):
    import editable, own, shop
    return work(square, set("ab")), own.RATE + shop.RATE + editable.RATE

job = coterie.connect().map(call, map(Square, {}), cache=True, max_workers=1)
values = job.values(default=None)
assert all(value[0][1:] == (True, Colour.RED, True, 3, Square(1)) for value in values if value)
print(job.status()["reused"], [value and value[0][0] + value[1] for value in values])
"""

    def run(sides: list[object], model: str = MODEL) -> str:
        return local.script(tmp_path, model + submit.format(sides)).strip()

    install(tmp_path, "shop", {"shop.py": "RATE = 0"})
    write(tmp_path, {"own.py": "RATE = 0", "elsewhere/editable.py": "RATE = 0"})
    assert run([1, "fails"]) == "0 [2, None]"
    write(tmp_path, {"notes.py": "UNUSED = 1"})
    assert run([2, 1, "fails"]) == "1 [8, 2, None]"
    for number, module in enumerate(("own.py", "site-packages/shop.py", "elsewhere/editable.py"), start=1):
        write(tmp_path, {module: "RATE = 100"})
        assert run([1]) == f"0 [{2 + 100 * number}]"
    assert run([1], MODEL.replace("object(), 2", "object(), 3")) == "0 [303]"


OWN = """
import functools
RATE = 3

def logged(function):
    @functools.wraps(function)
    def wrapper(*args):
        return function(*args)
    return wrapper

def share(n):
    return RATE // n
"""
SWEEP = """
import coterie, own
FACTOR = 2

class Scale:
    def of(self, n):
        return n * FACTOR

def helper(n):
    return Scale().of(n) + 1

@own.logged
def sweep(n):
    return [helper(own.share(each)) for each in [n]][0]

job = coterie.connect().map(sweep, [1, 3, 0], cache=True, max_workers=1)
print(job.values(default=None), job.status()["reused"], job.id)
"""


def _run(local: LocalCluster, directory: Path, script: str, own: str) -> tuple[str, str, str]:
    """The values with the number of reused ones, the job's id, and what the client has said about a miss."""
    write(directory, {"own.py": own})
    with local.start_script(directory, "import sys; sys.dont_write_bytecode = True" + script) as process:
        output, errors = process.communicate(timeout=TIMEOUT)
    assert process.returncode == 0, errors
    values, id = output.strip().rsplit(" ", 1)
    return values, id, errors.strip().rpartition("with this leaf: ")[2]


def test_comments_keep_the_cache_and_tracebacks_follow_them(local: LocalCluster, tmp_path: Path) -> None:
    script = SWEEP.replace("sweep", "commented")
    assert _run(local, tmp_path, script, OWN)[0] == "[7, 3, None] 0"
    script = "\n# A comment.\ndef unused(): pass\n" + script.replace("    return [helper", "    # Another.\n\n    return [helper")
    own = OWN.replace("    return RATE // n", "\n    # A third.\n    return RATE // n  # And a fourth.")
    values, id, said = _run(local, tmp_path, script, own)
    assert (values, said) == ("[7, 3, None] 2", "")
    with local.connect() as cluster:
        frames = re.findall(r'File "(.*)", line (\d+), in (commented|share)', cluster.job(id).failures()[2])
    (path, line, _), (own_path, own_line, _) = frames
    assert path == str(tmp_path / "main.py") and "return [helper" in script.split("\n")[int(line) - 1]
    assert own_path.endswith("/own.py") and "RATE // n" in own.split("\n")[int(own_line) - 1]


def test_a_miss_names_what_differs(local: LocalCluster, tmp_path: Path) -> None:
    script, own = SWEEP, OWN
    _run(local, tmp_path, script, own)
    edits = {
        "the global FACTOR": ("FACTOR = 2", "FACTOR = 4"),
        "the function helper": ("(n) + 1", "(n) + 2"),
        "the function sweep": ("[0]", "[-1]"),
        "the class Scale": ("n * FACTOR", "n + FACTOR"),
        "the function own.share": ("RATE // n", "RATE * 2 // n"),
        "the global own.RATE": ("RATE = 3", "RATE = 6"),
    }
    for part, edit in edits.items():
        script, own = "\n# Moves everything.\n" + script.replace(*edit), "#\n" + own.replace(*edit)
        values, id, said = _run(local, tmp_path, script, own)
        assert values.endswith(" 0") and said == part
    assert "the global own.RATE" in local.run("gather", "show", id)


@pytest.mark.parametrize("read", ["sys._getframe().f_lineno", "len(open(own.__file__).read())", "len(source(own.share))"])
def test_a_call_that_reads_positions_or_comments_misses(local: LocalCluster, tmp_path: Path, read: str) -> None:
    script = f"""
import coterie, own
from inspect import getsource as source
job = coterie.connect().map(lambda _: {read}, [0], cache=True, max_workers=1)
print(job.values(), job.status()["reused"], job.id)
"""
    first = _run(local, tmp_path, script, OWN)[0]
    second, _, said = _run(local, tmp_path, "\n" + script, OWN.replace("// n", "// n  # A comment."))
    assert second != first and second.endswith(" 0") and "which the calls" in said


def test_which_modules_can_read_their_text() -> None:
    def reads(source: str) -> bool:
        module = _read_module(source.encode())
        return module is None or module.reads_positions or module.has_source_path

    assert not any(map(reads, ["Path(__file__).resolve().parent / 'a'", "os.path.dirname(os.path.abspath(__file__))", "lineno = 1"]))
    assert all(map(reads, ["open(__file__)", "Path(__file__).parent.glob('*.py')", "from traceback import format_exc", "def ("]))
    assert reads("import inspect; inspect.stack()[0][2]") and not reads("import numpy; numpy.stack([])")


ITEMS = """
import coterie, dataclasses, logging, uuid
import numpy as np
from coterie._pools import _durable
logging.disable()  # A miss is explained.
cluster, SALT = coterie.connect(), uuid.uuid4().hex
A, B, C = (np.full(50_000, float(number)) for number in (1, 2, 3))

@dataclasses.dataclass
class P:
    a: int
    def __call__(self): return self.a

@dataclasses.dataclass
class Q(P): pass

def one(): return 1
def two(): return 2
def three(): return 3

def value(item, number):
    return SALT and (item() if callable(item) else int(item[-1])) * number

def run(*pairs):
    job = cluster.map(value, *zip(*pairs), cache=True, max_workers=1)
    print(job.values(), job.status()["reused"])
"""


def test_added_items_keep_the_results_of_the_others(local: LocalCluster, tmp_path: Path) -> None:
    script = """
run((P(1), 1))
run((P(1), 1), (P(2), 1), (A, 1))
run((Q(4), 1), (Q(5), 1), (B, 1), (B, 2), (A, 2), (A, 1), (P(2), 1), (P(1), 1), (one, 1), (one, 2), (two, 1))
run((three, 1), (three, 2), (two, 1), (two, 2), (one, 1), (A, 1), (6 .__int__, 1))
"""
    # The first array would add NumPy to the shipped packages.
    found = local.script(tmp_path, ITEMS.replace("SALT and", "SALT and np and") + script).splitlines()
    assert found == ["[1] 0", "[1, 2, 1] 1", "[4, 5, 2, 4, 2, 1, 2, 1, 1, 2, 2] 3", "[3, 6, 2, 4, 1, 1, 6] 3"]


def test_a_changed_array_function_or_class_in_an_item_runs_again(local: LocalCluster, tmp_path: Path) -> None:
    script = """
def run_all(): run(*((item, number) for item in (A, one, P(1), B) for number in (1, 2)))
run_all()
A[-1] = 5
run_all()
def one(): return 6
run_all()
P.__call__ = lambda self: self.a + 6
run_all()
"""
    assert local.script(tmp_path, ITEMS + script).splitlines() == [
        "[1, 2, 1, 2, 1, 2, 2, 4] 0",
        "[5, 10, 1, 2, 1, 2, 2, 4] 6",
        "[5, 10, 6, 12, 1, 2, 2, 4] 6",
        "[5, 10, 6, 12, 7, 14, 2, 4] 6",
    ]


def test_appended_items_keep_results_whose_values_travel_in_their_shards(local: LocalCluster, tmp_path: Path) -> None:
    script = """
_durable._PACKED_BYTES = A.nbytes
run((A, 1), (B, 1))
run((A, 1), (B, 1), (B, 2), (C, 1), (A, 2))
"""
    assert local.script(tmp_path, ITEMS + script).splitlines() == ["[1, 2] 0", "[1, 2, 4, 3, 2] 2"]


def test_a_miss_names_a_package_that_is_newly_shipped(local: LocalCluster, tmp_path: Path) -> None:
    script = """
sys.path.append("site-packages")
import coterie
def shipping(n): return n
job = coterie.connect().map(shipping, [1], cache=True, packages={})
print(job.values(), job.id)
"""
    install(tmp_path, "shop", {"shop.py": "RATE = 0"})
    _run(local, tmp_path, script.format([]), "")
    said = _run(local, tmp_path, script.format(["shop"]), "")[2]
    assert "the shipped package shop" in said and ".coterie" not in said


def test_a_failed_job_has_a_short_repr_and_can_be_pickled() -> None:
    status = {"id": "sweep-1", "state": "failed", "failures": [{"shard": 0, "node": "a", "error": "exit 1"}], "leaf": "x" * 1000}
    error = pickle.loads(pickle.dumps(JobFailed(status, {0: "printed"})))
    assert repr(error) == "JobFailed('job sweep-1 failed')"
    assert error.status == status and "printed" in str(error)
