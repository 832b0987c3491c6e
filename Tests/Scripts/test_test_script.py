"""scripts/test and its release build, in a tree whose compiler and tests are stand-ins that log their calls."""

import os
import shutil
import subprocess
from fnmatch import filter as matching
from pathlib import Path

import pytest
import suite_groups
from cluster import REPOSITORY, TIMEOUT

#: A group fails if the file `failing` names it, and kills the runner if `fatal` does.
GROUP = 'echo "$name" >>calls; if grep -qsxF "$name" fatal; then kill -9 $PPID; exit 1; fi; ! grep -qsxF "$name" failing'
JUNIT = 'for report; do :; done; echo \'<testsuite><testcase name="a"/></testsuite>\' >"$report"; name=$1; ' + GROUP
INSTALL = '[ "$1" = --install-only ] && exit 0; '
STAND_INS = {
    "scripts/install-packages": 'echo "$1" >>installed',
    "scripts/lib/install-tools": "",
    "scripts/lib/link-static": "",
    "scripts/lib/compile-c": "",
    "scripts/lint": INSTALL + "name=lint; " + GROUP,
    "scripts/demo": "name=demo; " + GROUP,
    "scripts/check": JUNIT,
    "scripts/test-python": INSTALL + JUNIT,
    "scripts/lib/swift-build": """
        if [ "$1" = -c ]; then out=.build/release; else out=.build-debug/debug; fi
        echo "compile ${out##*/}" >>calls
        mkdir -p $out && touch $out/coterie{,-static,-console,-console-static,-init,-unpack}
        if [[ $* = *--build-tests* ]]; then cp program $out/coteriePackageTests.xctest; echo "$COTERIE_ONLY_TARGETS" >$out/targets; fi""",
    "program": r"""
        if [ "$3" = --list-tests ]; then grep -o '\w*Tests' "${0%/*}/targets" | sed 's|$|.Suite/test()|'; exit; fi
        for report; do :; done
        printf '{"payload": {"kind": "%s", "id": "a/b", "testID": "a/b"}}\n' function testEnded >"$report"
        name=$(grep -o '\w*Tests' <<<"$4"); """ + GROUP,
}
EVERYDAY = {"lint", "Tests/Processes/test_short.py", "ModelTests", "WireTests"}
REST = {"demo", "corpus", "differential", "Tests/Processes/test_long.py", "IntegrationTests"}
COMPILE = {"compile release"}


@pytest.fixture
def tree(tmp_path):
    names = ["Package.swift", "packaging/control", "Examples/a.swift", "Sources/a.swift", "Tests/Processes/test_short.py", "Tests/Processes/test_long.py",
             *(f"Tests/{target}Tests/a.swift" for target in ("Integration", "Model", "Wire"))]
    for name, text in (dict.fromkeys(names, "") | STAND_INS).items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(f"#!/bin/bash\n{text}\n")
        (tmp_path / name).chmod(0o755)
    for name in ("test", "build-release", "lib/build-stamp", "lib/run_tests.py", "lib/suite_groups.py", "lib/swift_testing.py", "lib/tally.py"):
        shutil.copy2(REPOSITORY / "scripts" / name, tmp_path / "scripts" / name)
    (tmp_path / "Tests/everyday.txt").write_text("Lint\n*/test_short.py\n")
    return tmp_path


def calls(tree, *words, code=0, says=""):
    (tree / "calls").write_text("")
    done = subprocess.run([tree / "scripts/test", *words], env={"PATH": os.environ["PATH"]}, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                          text=True, timeout=TIMEOUT, check=False)
    assert done.returncode == code and says in done.stdout, done.stdout
    return set((tree / "calls").read_text().splitlines())


def test_all_adds_what_a_plain_run_leaves_out(tree):
    assert calls(tree, says="1 files of Tests/Processes, Tests/IntegrationTests") == EVERYDAY | COMPILE
    assert "test" not in (tree / "installed").read_text().split()
    assert calls(tree, "--all", "--failed") == REST | COMPILE
    assert calls(tree, "--all") == EVERYDAY | REST
    assert calls(tree) == EVERYDAY


def test_failed_repeats_only_failures_and_compiles_only_after_an_edit(tree):
    assert calls(tree, "--failed", code=2, says="there is none") == set()
    (tree / "failing").write_text("lint\nIntegrationTests\n")
    calls(tree, "--all", code=1, says="scripts/test --failed")
    assert calls(tree, "--failed", code=1) == {"lint", "IntegrationTests"}
    (tree / "failing").unlink()
    (tree / "Tests/WireTests/a.swift").unlink()
    assert calls(tree, "--failed") == {"lint", "IntegrationTests"} | COMPILE
    assert calls(tree, "--failed", says="9 groups that had passed") == set()


def test_failed_continues_a_run_that_was_killed(tree):
    calls(tree)
    (tree / "fatal").write_text("WireTests\n")
    calls(tree, code=-9)
    (tree / "fatal").unlink()
    assert {"WireTests"} <= calls(tree, "--failed") <= EVERYDAY
    assert calls(tree, "--failed", says="4 groups that had passed") == set()


def test_a_selection_uses_the_release_build_while_that_is_current(tree):
    calls(tree)
    assert calls(tree, "--only", "Wire") == {"WireTests"}
    assert calls(tree, "--only", "Integration") == {"IntegrationTests"} | COMPILE
    assert calls(tree, "--only", "Wire") == {"WireTests"}
    (tree / "Sources/a.swift").write_text("edited")
    assert calls(tree, "--only", "Wire") == {"WireTests", "compile debug"}


def test_every_test_file_is_a_group_and_every_everyday_group_exists(monkeypatch):
    monkeypatch.chdir(REPOSITORY)
    names = [group.name for group in suite_groups.script_groups("")]
    files = {str(path) for pattern in ("Tests/**/test_*.py", "clients/*/tests/**/test_*.py") for path in Path().glob(pattern)}
    assert files and files <= set(names)
    assert [pattern for pattern in suite_groups.entries(suite_groups.EVERYDAY) if not matching(names, pattern)] == []
