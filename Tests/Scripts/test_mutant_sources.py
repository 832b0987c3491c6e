"""How scripts/check mutants plants several bugs in one source file."""

import pytest
from checks.mutant_sources import Mutant, combine, split_bodies
from cluster import Failure

SOURCE = """\
struct Votes {
    var count: Int = 0
    var isEnough: Bool { count > 1 }
    mutating func add(
        _ more: Int, then: () -> Void = {}
    ) {
        if more > 0 { count += more }
    }
}
"""


def mutant(number, old, new):
    return Mutant(f"m{number}", number, "", {"Votes.swift": SOURCE.replace(old, new)})


def test_bodies_are_found_on_one_line_and_after_a_long_signature():
    assert [body.strip() for body in split_bodies(SOURCE)[1::2]] == ["count > 1", "if more > 0 { count += more }"]


def test_each_mutant_has_its_own_version_of_a_body():
    text = " ".join(combine("Votes.swift", SOURCE, [mutant(1, "> 1", "> 0"), mutant(2, "> 1", "> 2")]).split())
    assert "Bool { switch activeMutant { case 1: count > 0 case 2: count > 2 default: count > 1 } }" in text
    assert text.count("switch") == 1


def test_a_change_outside_the_bodies_is_refused():
    with pytest.raises(Failure, match="m1 must change only the bodies"):
        combine("Votes.swift", SOURCE, [mutant(1, "= 0", "= 1")])
