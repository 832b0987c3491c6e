"""What newer versions of Python have added to scripts. `scripts/check python versions` runs these with the oldest and the newest."""

import sys
from pathlib import Path

import pytest
from clusters import LocalCluster, write
from test_process_pool import compare


def since(minor: int) -> pytest.MarkDecorator:
    return pytest.mark.skipif(sys.version_info < (3, minor), reason=f"needs Python 3.{minor}")


def test_new_types_and_parameter_specifications(local: LocalCluster, tmp_path: Path) -> None:
    script = """
        import typing

        Id, P, T = typing.NewType("Id", int), typing.ParamSpec("P"), typing.TypeVar("T", bound=int)

        def apply(number: Id, function: typing.Callable[P, T] = abs) -> typing.Optional["Id"]:
            return Id(function(number)), str(apply.__annotations__)

        def run(Pool):
            with Pool(1) as pool:
                yield pool.submit(apply, -2).result()
    """
    compare(local, tmp_path, script)


@since(12)
def test_type_aliases(local: LocalCluster, tmp_path: Path) -> None:
    script = """
        type Row = list[int]
        type Tree = list[Tree] | int
        type Pair[T, *Rest, **P] = tuple[T, *Rest]
        type Hidden = Unknown[int]

        class Box[T: Unknown]:
            def first(self, rows: list[T]) -> T:
                return rows[0]

        def total[T](row: Row, tree: Tree = 0, pair: Pair[T, int, ...] = None, hidden: Hidden = None) -> int:
            is_own = Pair.__value__.__args__[0] is Pair.__type_params__[0]
            return sum(Box().first([row])), Row.__value__, Tree.__value__.__args__[0].__args__[0] is Tree, is_own

        def run(Pool):
            with Pool(1) as pool:
                yield pool.submit(total, [1, 2]).result()
            for _ in range(2 * (Pool is coterie.Executor)):
                job = coterie.connect().map(total, [[1]], cache=True, max_workers=1)
                assert job.values() == [total([1])] and job.status()["reused"] == _
    """
    assert compare(local, tmp_path, script) == ["(3, list[int], True, True)"]


@since(14)
def test_deferred_annotations(local: LocalCluster, tmp_path: Path) -> None:
    script = """
        import dataclasses, functools, typing

        if typing.TYPE_CHECKING:
            from collections.abc import Sequence

        @dataclasses.dataclass
        class Order:
            items: Sequence[int]
            next: Order | None = None

            def total(self) -> Sequence[int]:
                return sum(self.items)

        class Row(typing.NamedTuple):
            cells: Sequence[int]

        class Plain:
            size: int

        def logged(function):
            @functools.wraps(function)
            def wrapper(*args):
                return function(*args)
            return wrapper

        def simple(items: Sequence[int], start: int = 0) -> int:
            return sum(items)

        @logged
        def total(order: Order, row: Row, scale: Sequence[int] = 1) -> int:
            return order.total() + simple(row.cells), order, typing.get_type_hints(Plain)

        def run(Pool):
            with Pool(1) as pool:
                yield pool.submit(simple, [1, 2]).result(), pool.submit(simple, [3]).result()
                yield pool.submit(total, Order([1]), Row([2])).result()
    """
    assert compare(local, tmp_path, script)[0] == "(3, 3)"


@since(15)
def test_lazy_imports(local: LocalCluster, tmp_path: Path) -> None:
    write(
        tmp_path, {"shop.py": "lazy import csv, absent\nlazy from math import tau\nTABLE = {}\ndef half(): return csv.QUOTE_ALL, tau / 2"}
    )
    script = """
        lazy import colorsys, absent.part, shop, xml.dom.minidom, xml.sax
        lazy import email.utils as mail
        lazy from fractions import Fraction
        lazy from nowhere import thing

        def use(wants=None):
            if wants:
                return absent.part if wants == "absent" else thing
            tag = xml.dom.minidom.parseString("<a/>").firstChild.tagName
            return colorsys.ONE_THIRD, tag, mail.quote("a"), Fraction(1, 2), shop.half()

        def run(Pool):
            for _ in range(2):
                with Pool(1) as pool:
                    yield pool.submit(use).result()
                    yield [isinstance(pool.submit(use, name).exception(), ImportError) for name in ("absent", "thing")]
                shop.half()
    """
    assert compare(local, tmp_path, script)[1] == "[True, True]"


def test_the_decimal_context(local: LocalCluster, tmp_path: Path) -> None:
    write(tmp_path, {"money.py": "import decimal\ndecimal.getcontext().prec = 50\ndef third(n): return decimal.Decimal(n) / 3"})
    script = """
        import coterie, decimal, money

        coterie._errors.log.disabled = True

        def run(Pool):
            decimal.getcontext().prec, decimal.getcontext().rounding = 4, decimal.ROUND_UP
            decimal.getcontext().traps[decimal.FloatOperation] = True
            with Pool(1) as pool:
                yield pool.submit(money.third, 1).result(), type(pool.submit(money.third, 0.5).exception()).__name__
            for digits in (5, 6) * (Pool is coterie.Executor):
                with decimal.localcontext(decimal.Context(digits)):
                    assert coterie.connect().map(money.third, [1], cache=True, max_workers=1).values() == [money.third(1)]
    """
    assert compare(local, tmp_path, script) == ["(Decimal('0.3334'), 'FloatOperation')"]
