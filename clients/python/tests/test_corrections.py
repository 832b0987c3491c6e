"""Retrying a map with a corrected function."""

import pickle
import sys
import time
from pathlib import Path

import pytest
from clusters import TIMEOUT, LocalCluster, write
from test_packages import install

import coterie

QUIET = "import sys, logging, warnings; sys.dont_write_bytecode = True; logging.disable(); warnings.filterwarnings('ignore', 'job ')\n"


def test_only_calls_without_a_result_get_the_function(cluster: coterie.Cluster, local: LocalCluster) -> None:
    table = bytes(range(256)) * 1000

    def faulty(n: int, table: bytes) -> tuple[int, float]:
        return table[12 // n // (n - 1)], time.time()

    def better(n: int, table: bytes) -> tuple[int, float]:
        return table[100 // n], time.time()

    job = cluster.map(faulty, [2, 1, 0], [table] * 3, max_workers=1)
    first = job.values(TIMEOUT, default=None)
    with local.connect(token=local.token("admin")) as other, pytest.raises(coterie.CoterieError, match="not created with this token"):
        other.job(job.id).retry(better)
    with pytest.warns(coterie.JobWarning, match="1 of 3 shards keep the results"):
        job.retry(better)
    second = job.values(TIMEOUT, default=None)
    assert second[0] == first[0] and second[1][0] == 100 and "in better" in job.failures()[2] and "better" in job.status()["leaf"]
    with pytest.warns(coterie.JobWarning, match="2 of 3 shards keep the results"):
        job.retry(lambda n, table: len(table))
    assert job.values(TIMEOUT) == [*second[:2], len(table)]
    with pytest.warns(coterie.JobWarning, match="every call has a result"):
        job.retry(better)
    with pytest.raises(TypeError, match="takes a command"):
        cluster.submit("true").retry(better)


def test_items_keep_a_local_class(cluster: coterie.Cluster) -> None:
    class Item:
        pass

    job = cluster.map(lambda item: item.missing, [Item()], max_workers=1)
    job.wait(TIMEOUT)
    job.retry(lambda item: isinstance(item, Item))
    assert job.values(TIMEOUT) == [True]


def test_arrays_in_the_items_and_the_function_arrive(cluster: coterie.Cluster) -> None:
    class Memory(bytearray):
        """Pickles as a buffer, like an array."""

        def __reduce_ex__(self, _: object) -> tuple[object, ...]:
            return bytearray, (pickle.PickleBuffer(self),)

    old, item, new = (Memory([value] * 300_000) for value in (1, 2, 3))
    job = cluster.map(lambda each: old[0] // 0, [item], max_workers=1)
    job.wait(TIMEOUT)
    job.retry(lambda each: (each[-1], new[-1]))
    assert job.values(TIMEOUT) == [(2, 3)]


SUBMIT = """
import coterie, dataclasses, enum, own
OFFSET = 1

class Kind(enum.Enum):
    A = 1

@dataclasses.dataclass
class Item:
    n: int
    kind: Kind = Kind.A
    def share(self):
        return 12 // self.n

def load():
    global loaded
    loaded = int(open("number").read())

def work(item):
    return item.share() + OFFSET + own.RATE + loaded

items = [Item(1), Item(0)]
options = dict(cache=True, max_workers=1, initializer=load, files=["number"])
"""


@pytest.mark.parametrize("has_classes", [True, False])
def test_another_process_brings_globals_modules_and_packages(local: LocalCluster, tmp_path: Path, has_classes: bool) -> None:
    first, second, name = tmp_path / "first", tmp_path / "second", f"corrected-{has_classes:d}"
    write(first, {"own.py": "RATE = 100", "number": "1000"})
    submit = QUIET + SUBMIT + "job = coterie.connect().map(work, items, name={!r}, **options)\n"
    submit += "print(job.values(default=None), job.status()['reused'])"
    assert local.script(first, submit.format(name)) == "[1113, None] 0\n"
    write(second, {"own.py": "RATE = 200"})
    install(second, "shop", {"shop.py": "PRICE = 30000"})
    retry = f"""
sys.path.append("site-packages")
import coterie, own, shop
OFFSET = 2
def fixed(item):
    share = item.share() if {has_classes} and item.kind is Kind.A else 5 + item.n
    return share + OFFSET + own.RATE + loaded + shop.PRICE
job = coterie.connect().job({name!r})
job.retry(fixed)
print(job.values())
"""
    classes = SUBMIT.replace("12 // self.n", "5").partition("def load")[0] if has_classes else ""
    assert local.script(second, QUIET + classes + retry) == "[1113, 31207]\n"
    # The earlier function must not get the result of the later one.
    assert local.script(first, submit.format(f"{name}-again")).startswith("[1113, None]")


def test_a_module_of_the_workdir_is_renewed_and_may_lose_the_function(local: LocalCluster, tmp_path: Path) -> None:
    write(tmp_path, {"model.py": "def first(item):\n    return 12 // item['n']", "data": "7"})
    submit = "import coterie, model\njob = coterie.connect().map(model.first, [{'n': 1}, {'n': 0}], workdir='.', name='renamed')\n"
    assert local.script(tmp_path, QUIET + submit + "print(job.values(default=None))") == "[12, None]\n"
    second = "import pathlib\ndef second(item):\n    return item, pathlib.Path(__file__).with_name('data').read_text()"
    write(tmp_path, {"model.py": second, "data": "8"})
    retry = "import coterie, model\njob = coterie.connect().job('renamed')\njob.retry(model.second)\nprint(job.values())"
    assert local.script(tmp_path, QUIET + retry) == "[12, ({'n': 0}, '7')]\n"


def test_another_release_is_refused(cluster: coterie.Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    job = cluster.map(int, ["one"], max_workers=1)
    job.wait(TIMEOUT)
    monkeypatch.setattr(sys.modules["coterie"], "__version__", "99.0.0")
    with pytest.raises(coterie.CoterieError, match="this process has Coterie 99.0.0"):
        job.retry(len)
