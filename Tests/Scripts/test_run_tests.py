"""The summary line and exit code of the test runner, with a stand-in for the test program."""

import json
import os
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

RUNNER = Path(__file__).resolve().parents[2] / "scripts/lib/run_tests.py"
PROGRAM = """#!/bin/sh
while [ $# -gt 0 ]; do
    case $1 in
    --list-tests) echo 'A.Suite/test0()'; exit 0 ;;
    --event-stream-output-path) cat events > "$2" ;;
    esac
    shift
done
echo 'Test run with 1 test in 1 suite passed'
exit $CODE
"""
PYTEST = """#!/bin/sh
echo '<testsuites><testsuite><testcase name="a"/><testcase name="b"><skipped/></testcase>
<testcase name="c"><failure/></testcase><testcase name="d"><error/></testcase></testsuite></testsuites>' > "$3"
exit 1
"""
DIFFERENTIAL = """#!/bin/sh
for report; do :; done
echo '<testsuite><testcase name="a"><failure/></testcase></testsuite>' > "$report"
exit 1
"""
PASS, FAIL, SKIP, CRASH = ["testEnded"], ["issueRecorded", "issueRecorded", "testEnded"], ["testSkipped"], ["testStarted"]


def run(tests, code=0, strict=False, expected_skips="", arguments=(), build_status=""):
    records = []
    for number, events in enumerate(tests):
        name = f"A.Suite/test{number}()/File.swift:1:1"
        records.append({"kind": "function", "id": name})
        records += [{"kind": kind, "testID": name, "messages": [], "issue": {"isKnown": False}} for kind in events]
    with tempfile.TemporaryDirectory() as directory:
        root = Path(directory)
        for name in ("Tests/Processes", ".build", "scripts"):
            (root / name).mkdir(parents=True)
        (root / "Tests/expected-skips.txt").write_text(expected_skips)
        (root / "Tests/Processes/test_one.py").touch()
        (root / "Tests/everyday.txt").touch()
        (root / "progress").write_text("all\nLint\nDemo\n")
        (root / "everyday").write_text("everyday\n")
        (root / ".build/build-tests.log").write_text("A.swift:1:1: error: no such module\n")
        (root / "events").write_text("".join(json.dumps({"payload": record}) + "\n" for record in records))
        for name, text in (("program", PROGRAM), ("scripts/test-python", PYTEST), ("scripts/check", DIFFERENTIAL)):
            (root / name).write_text(text)
            (root / name).chmod(0o755)
        done = subprocess.run([sys.executable, RUNNER, "./program", *arguments], cwd=root, input=build_status, stdout=subprocess.PIPE, text=True,
                              env=dict(os.environ, CODE=str(code), COTERIE_TEST_STRICT=str(int(strict))))
    return done.returncode, done.stdout.splitlines()[-1]


class Summary(unittest.TestCase):
    def test_each_test_counts_once(self):
        self.assertEqual(run([PASS, PASS, FAIL, SKIP], code=1), (1, "2 passed, 1 failed, 1 skipped"))

    def test_a_skip_is_not_a_pass(self):
        self.assertEqual(run([SKIP]), (0, "0 passed, 0 failed, 1 skipped"))

    def test_ci_accepts_only_listed_skips(self):
        self.assertEqual(run([SKIP, SKIP], strict=True, expected_skips="A.Suite/test0()\n"), (1, "0 passed, 1 failed, 1 skipped"))

    def test_unfinished_tests_fail_even_with_exit_code_zero(self):
        self.assertEqual(run([PASS, CRASH, []]), (1, "1 passed, 2 failed, 0 skipped"))

    def test_a_failure_after_the_last_test_counts(self):
        self.assertEqual(run([PASS], code=23), (1, "1 passed, 1 failed, 0 skipped"))

    def test_the_tests_in_python_count_too(self):
        self.assertEqual(run([PASS], arguments=["--progress", "progress", "--build-status", "/dev/stdin"], build_status="built\n"), (1, "2 passed, 4 failed, 1 skipped"))

    def test_swift_tests_run_only_if_they_have_compiled(self):
        arguments = ["--progress", "everyday", "--build-status", "/dev/stdin"]
        self.assertEqual(run([PASS, PASS], arguments=arguments, build_status="built\n"), (0, "2 passed, 0 failed, 0 skipped"))
        self.assertEqual(run([PASS, PASS], arguments=arguments), (1, "0 passed, 1 failed, 0 skipped"))

    def test_a_filter_must_match(self):
        self.assertEqual(run([], arguments=["--filter", "typo"]), (1, "0 passed, 1 failed, 0 skipped"))


if __name__ == "__main__":
    unittest.main()
