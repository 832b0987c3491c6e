"""scripts/bench and scripts/check."""

import re
import subprocess
from pathlib import Path

import dispatch
from checks import release

SCRIPTS = Path(__file__).resolve().parents[2] / "scripts"


def run(script, *words):
    return subprocess.run([SCRIPTS / script, *words], capture_output=True, text=True, timeout=60)


def test_every_name_has_help():
    for script, names in dispatch.COMMANDS.items():
        for name in names:
            done = run(script, name, "--help")
            assert done.returncode == 0 and name in done.stdout, done


def test_an_unknown_name_lists_the_known_ones():
    done = run("check", "typo")
    assert done.returncode == 2
    assert "chaos-scatter" in done.stderr


def test_options_without_a_name_go_to_the_basic_benchmark():
    assert "scripts/bench basic: error: argument --kills" in run("bench", "--kills", "many").stderr


def test_every_check_is_run_by_ci_or_the_release_check():
    in_ci = re.findall(r'"scripts/check", "([\w-]+)"', (SCRIPTS / "lib/run_tests.py").read_text())
    in_release = [step.command.split()[1] for step in release.STEPS.values() if step.command.startswith("scripts/check ")]
    assert {"release", *in_ci, *in_release} == set(dispatch.COMMANDS["check"])
