"""After an allowed failure, the differential test's judge accepts only whole results."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
#: In a process of its own, because the differential test has modules with the names of others in scripts/lib.
JUDGE = """
import judge, reference
print(judge.has_whole_results({output!r}, reference.Reference(None, {results!r}, **{facts!r}), {is_unordered}))
"""


@pytest.mark.parametrize(("output", "results", "facts", "is_unordered", "is_accepted"), [
    (b"", [b"12", b"34"], {}, False, True),
    (b"34", [b"12", b"34"], {}, False, True),
    (b"14", [b"12", b"34"], {}, False, False),
    (b"123", [b"12", b"34"], {}, False, False),
    (b"3412", [b"12", b"34"], {}, False, False),
    (b"3412", [b"12", b"34"], {}, True, True),
    (b"1212", [b"12", b"34"], {}, True, False),
    (b"h\n2\n3\n", [b"h\n1\n", b"h\n2\n", b"h\n3\n"], {"header_lines": 1}, False, True),
    (b"h\n2\nh\n3\n", [b"h\n1\n", b"h\n2\n", b"h\n3\n"], {"header_lines": 1}, False, False),
    (b"12\n56\n", [b"12\n34\n56\n"], {"has_exact_cuts": False}, False, True),
    (b"14\n", [b"12\n34\n56\n"], {"has_exact_cuts": False}, False, False),
])
def test_only_whole_results_are_accepted(output, results, facts, is_unordered, is_accepted):
    program = JUDGE.format(output=output, results=results, facts=facts, is_unordered=is_unordered)
    environment = os.environ | {"PYTHONPATH": f"{ROOT}/scripts:{ROOT}/scripts/lib"}
    answer = subprocess.check_output([sys.executable, "-c", program], cwd=ROOT / "Tests/Differential", env=environment, text=True, timeout=60)
    assert answer == f"{is_accepted}\n"
