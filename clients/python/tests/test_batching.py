from typing import Any, cast

import pytest

from coterie._pools._batching import MAX_BYTES, Backlog, Group, TimedFuture, next_size
from coterie._pools._ordered import OrderedResults
from coterie._shipping._packing import Packer

FUNCTION = b"function"


def backlog_of(count: int, seconds: float | None, arguments: bytes = b"") -> tuple[Backlog, list[Group]]:
    backlog, calls = Backlog(), [Group(TimedFuture(), "key", FUNCTION, [arguments]) for _ in range(count)]
    backlog.add(calls)
    if seconds is not None:
        backlog.observe("key", seconds)
    return backlog, calls


def sizes(backlog: Backlog, workers: int) -> list[int]:
    return [sum(len(group.arguments) for group in batch) for batch in iter(lambda: backlog.take_batch(workers), [])]


@pytest.mark.parametrize("seconds", [None, 1.0, 0.015])
def test_a_map_gets_the_same_batches_as_single_calls(seconds: float | None) -> None:
    backlog, receiver = backlog_of(0, seconds)[0], OrderedResults(None, None)
    backlog.add([Group(receiver, "key", FUNCTION, [b""] * count) for count in (700, 1, 299)])
    assert sizes(backlog, 2) == sizes(backlog_of(1000, seconds)[0], 2)


def test_very_quick_calls_of_a_map_stay_in_large_batches() -> None:
    def sizes_of_map(count: int, seconds: float, arguments: bytes = b"") -> list[int]:
        backlog = backlog_of(0, seconds)[0]
        backlog.add([Group(OrderedResults(None, None), "key", FUNCTION, [arguments] * count)])
        return sizes(backlog, 4)

    assert sizes_of_map(10_000, 1e-6) == [1250] * 8
    assert sizes_of_map(10_000, 0.0019)[-3:-1] == [10, 10]
    assert sizes_of_map(8, 1e-6) == [1] * 8
    assert max(sizes_of_map(100, 1e-6, bytes(MAX_BYTES // 3))) == 3


def test_parts_of_a_map_keep_their_places_until_it_is_abandoned() -> None:
    backlog, receiver = backlog_of(0, 0.03)[0], OrderedResults(None, None)
    backlog.add([Group(receiver, "key", FUNCTION, [b"%d" % number for number in range(20)])])
    (first,), (second,) = backlog.take_batch(1), backlog.take_batch(1)
    backlog.put_back([second.part(2)])
    backlog.put_back([first.part(1, 2)])
    assert [(group.first, group.arguments) for group in backlog.take_batch(1)] == [(1, [b"1"]), (5, [b"5"]), (6, [b"6"])]
    receiver.abandon()
    assert (len(backlog), backlog.take_batch(1), len(backlog)) == (13, [], 0)


def test_unknown_and_slow_calls_go_alone() -> None:
    assert sizes(backlog_of(50, None)[0], 1) == sizes(backlog_of(50, 1.0)[0], 1) == [1] * 50


def test_batches_shrink_towards_the_end() -> None:
    found = sizes(backlog_of(10_000, 1e-6)[0], 4)
    assert (found[0], found[-8:], sum(found)) == (1250, [1] * 8, 10_000)
    assert found == sorted(found, reverse=True)


def test_one_slow_batch_ends_batching_at_once() -> None:
    backlog, _ = backlog_of(50, 1e-6)
    backlog.observe("key", 0.5)
    assert sizes(backlog, 1) == [1] * 50


def test_large_arguments_limit_a_batch() -> None:
    assert max(sizes(backlog_of(50, 1e-6, bytes(MAX_BYTES // 3))[0], 1)) == 3


def test_cancelled_calls_are_dropped_and_sent_ones_run() -> None:
    backlog, calls = backlog_of(10, 1e-6)
    futures = [cast(TimedFuture[None], call.receiver) for call in calls]
    for future in futures[::2]:
        future.cancel()
    assert [call for batch in iter(lambda: backlog.take_batch(1), []) for call in batch] == calls[1::2]
    assert not any(future.cancel() for future in futures[1::2])


def test_calls_that_come_back_keep_their_order() -> None:
    backlog, calls = backlog_of(6, None)
    for batch in [backlog.take_batch(1) for _ in range(3)]:
        backlog.put_back(batch)
    assert backlog.take_all() == calls


def test_batches_of_joblib_follow_the_cost_of_their_calls() -> None:
    call = Group(TimedFuture(), "key", FUNCTION, [b""])
    assert [next_size(16, 16, call.cost(seconds, 0)) for seconds in (1e-4, 0.1, 60)] == [64, 31, 1]
    assert next_size(16, 16, call.cost(1e-4, 16 * MAX_BYTES)) == 1


def test_a_simple_function_is_pickled_again_only_after_a_change() -> None:
    names: dict[str, Any] = {"__name__": "__main__"}
    exec("import math\nRATE = 1\ndef tax(n: list[int], *, k=0): return RATE\ndef price(n=1): return math.e + tax(n)", names)
    packer = Packer()

    def pickled() -> object:
        return packer.function(names["price"]).definitions

    changes = ["RATE = 1.0", "def tax(n, *, k=0): return RATE + 1", "tax.__kwdefaults__['k'] = 2", "price.__defaults__ = (2,)"]
    for change in [*changes, "tax.__code__ = (lambda n: RATE).__code__", "RATE = ([],)"]:
        assert (before := pickled()) is pickled()
        exec(change, names)
        assert pickled() != before
    before = pickled()
    names["RATE"][0].append(1)
    assert pickled() != before
