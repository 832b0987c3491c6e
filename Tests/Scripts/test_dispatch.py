"""scripts/bench and scripts/check."""

import re
import subprocess
from pathlib import Path

import dispatch
from checks import release, soak

SCRIPTS = Path(__file__).resolve().parents[2] / "scripts"


def run(script, *words):
    return subprocess.run([SCRIPTS / script, *words], capture_output=True, text=True, timeout=60)


def test_every_name_has_help():
    for script, names in dispatch.COMMANDS.items():
        for name in names:
            done = run(script, name, "--help")
            assert done.returncode == 0 and name in done.stdout, done
            assert script != "bench" or "--previous [DIR]" in done.stdout, done


def test_an_unknown_name_lists_the_known_ones():
    done = run("check", "typo")
    assert done.returncode == 2
    assert "chaos-scatter" in done.stderr


def test_options_without_a_name_go_to_the_basic_benchmark():
    assert "scripts/bench basic: error: argument --kills" in run("bench", "--kills", "many").stderr


def test_every_check_is_run_by_ci_the_release_check_or_the_soak():
    in_ci = re.findall(r'"scripts/check", "([\w-]+)"', (SCRIPTS / "lib/suite_groups.py").read_text())
    commands = [step.command for check in (release, soak) for area in check.AREAS.values() for step in area.values()]
    in_steps = [command.split()[1] for command in commands if command.startswith("scripts/check ")]
    assert {"release", "soak", *in_ci, *in_steps} == set(dispatch.COMMANDS["check"])


def test_the_soak_draws_seeds_for_every_theme_of_the_manual():
    table = (SCRIPTS.parent / "docs/internals/simulation.md").read_text().partition("| themes |")[2].partition("\n\n")[0]
    documented = {theme for row in table.splitlines()[2:] for theme in re.findall("`(.+?)`", row.split("|")[1])}
    commands = " ".join(step.command for step in soak.AREAS["cores"].values())
    assert documented and set(re.findall(r"--theme (\S+) --from \{seed}", commands)) == documented
