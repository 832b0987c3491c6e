"""`Cluster.map` with the result cache."""

import subprocess
import sys
from pathlib import Path

from clusters import CLIENT, TIMEOUT, LocalCluster, write
from test_packages import install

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
    print(hashlib.sha256(flatten(join(function.function, *function.call(((Square(3), set("ghijkl")), {}))))).hexdigest())
"""


def test_pickles_differ_if_and_only_if_calls_do() -> None:
    def digests(model: str, seed: int) -> set[str]:
        variables = {"PYTHONPATH": str(CLIENT / "src"), "PYTHONHASHSEED": str(seed)}
        return set(subprocess.check_output([sys.executable, "-c", model + DIGEST], env=variables, text=True, timeout=TIMEOUT).split())

    found = digests(MODEL, 1) | digests(MODEL, 2)
    assert len(found) == 1
    edits = {"side**2": "side**3", "object(), 2": "object(), 2.0", '"six"': '"ten"', '"two"': '"ten"', '"red"': '"rot"'}
    assert len(found.union(*(digests(MODEL.replace(old, new), 1) for old, new in edits.items()))) == 1 + len(edits)


def test_equal_calls_are_reused_and_changed_code_is_not(local: LocalCluster, tmp_path: Path) -> None:
    submit = """
import sys
sys.path += ["site-packages", "elsewhere"]
import coterie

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
