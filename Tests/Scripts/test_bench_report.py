"""How benchmarks compare two releases, and what fails them."""

import json
import sys
from pathlib import Path

import pytest
import releases
from bench.options import parse_with_previous, python_client
from bench.report import report
from bench.rows import Limit, Line, Row, rows_of, rows_with_lines
from cluster import REPOSITORY, Failure, new_parser

NEW, OLD = Path("new"), Path("old")


def test_a_missed_goal_is_reported_beside_the_previous_release(capsys):
    def part(programs):
        yield Row("gap", {NEW: 30, OLD: 12}[programs], most=50, most_ratio=1.3)

    assert report({"kill": part}, NEW, OLD) == 0
    output, table = capsys.readouterr()
    assert "gap 30.00 12.00 2.50 at most 50, met; ratio at most 1.3, missed" in " ".join(table.split())
    [row] = json.loads(output)["rows"]
    assert (row["value"], row["previous"], row["ratio"], row["met"]) == (30, 12, 2.5, False)


def test_a_previous_figure_that_is_zero_or_absent_has_no_ratio(capsys):
    rows = {NEW: [Row("added", 1, most_ratio=1), Row("errors", 1)], OLD: [Row("errors", 0)]}
    assert report({"part": rows.get}, NEW, OLD) == 0
    assert [(row["previous"], row["ratio"]) for row in json.loads(capsys.readouterr().out)["rows"]] == [(None, None), (0, None)]


@pytest.mark.parametrize(("faulty", "code"), [(NEW, 1), (OLD, 0)])
def test_only_this_build_fails_by_a_limit_or_a_wrong_result(capsys, faulty, code):
    def wrong(programs):
        yield Row("before", 1)
        if programs == faulty:
            raise Failure("wrong sum")

    assert report({"wrong": wrong, "next": lambda _: [Row("after", 1)]}, NEW, OLD) == code
    document = json.loads(capsys.readouterr().out)
    assert [row["title"] for row in document["rows"]] == ["before", "after"]
    assert list(document["errors"].values()) == ["wrong sum"]
    assert report({"limit": lambda programs: [Limit("lost", int(programs == faulty), most=0)]}, NEW, OLD) == code


def test_rounds_become_medians_and_ratios():
    assert list(rows_of({"puts": [{"rate": 1}, {"rate": 9}, {"rate": 2}]})) == [Row("puts, rate", 2, samples=[1, 9, 2])]
    lines = [Line("ours / peer", "ours", "peer", least=2), Line("ours / absent", "ours", "absent")]
    assert list(rows_with_lines({"ours": [6], "peer": [4]}, lines))[2:] == [Row("ours / peer", 1.5, least=2)]


def test_previous_without_a_directory_takes_the_programs_and_client_of_the_release(monkeypatch):
    monkeypatch.setattr(releases, "programs", lambda: OLD)
    monkeypatch.setattr(releases, "export", lambda: Path("export"))
    monkeypatch.setattr(sys, "argv", ["bench", "--previous"])
    options = parse_with_previous(new_parser(None, binaries=False))
    assert options.previous == OLD
    assert python_client(OLD, options) == Path("export/clients/python/src")
    assert python_client(NEW, options) == REPOSITORY / "clients/python/src"
