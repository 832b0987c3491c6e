"""How scripts/bench wide checks, ranks and compares its rows."""

import argparse
import contextlib
from pathlib import Path

import pytest
from bench.wide import tables
from bench.wide.case import Case, Peer, Result, Side, measure
from bench.wide.desk import LARGE, SMALL, Desk
from cluster import Failure


class NoMeter:
    idle_rate = 0
    counting = contextlib.nullcontext

    def seconds(self):
        return 0

    def settle(self):
        pass


def new_desk(no_peers=False):
    return Desk(Path(), argparse.Namespace(no_peers=no_peers, rounds=2), SMALL, NoMeter(), NoMeter(), contextlib.ExitStack())


def result(name, wall, peer_wall=1.0, *, cpu=1.0, size=LARGE):
    return Result(name, size, "", 1, Side("Coterie", wall, cpu, {}), [Side("peer", peer_wall, 1.0, {})], {})


def test_the_sides_take_turns_after_a_round_that_does_not_count():
    calls = []
    case = Case("a.b", "", lambda: calls.append("ours"), [Peer("peer", lambda: calls.append("peer"))], warms_up=True)
    assert measure(new_desk(), case).rounds == 2
    assert calls == ["peer", "ours", "ours", "peer", "peer", "ours"]


@pytest.mark.parametrize("no_peers, peer, expected", [(False, "right", None), (True, "wrong", lambda: "right")])
def test_a_wrong_output_fails_its_row(no_peers, peer, expected):
    with pytest.raises(Failure, match="the outputs differ"):
        measure(new_desk(no_peers), Case("a.b", "", lambda: "wrong", [Peer("peer", lambda: peer)], expected=expected))


def test_rows_rank_by_the_seconds_lost_on_their_largest_input():
    results = [result("ratio", 0.5, 0.01, size=SMALL), result("seconds", 12, 10), result("seconds", 1, 1, size=SMALL), result("ahead", 1, 3)]
    rows = [line.split() for line in list(tables.ranking(results))[1:]]
    assert [(row[0], row[2]) for row in rows] == [("2.00", "seconds"), ("0.49", "ratio"), ("-2.00", "ahead")]


def test_rows_are_slower_beyond_a_tenth_and_the_noise():
    earlier = [result("same", 1), result("wall", 1), result("cpu", 1), result("tiny", 0.01)]
    now = [result("same", 1.09), result("wall", 1.2), result("cpu", 1, cpu=1.2), result("tiny", 0.013), result("new", 9)]
    assert [line.split()[0] for line in tables.slower(now, earlier)] == ["wall", "cpu"]
