"""The checked shell fails a line for any failure in it, and changes nothing else. The lines are in shell_lines.toml."""

import subprocess
import tomllib
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

LINES = tomllib.loads(Path(__file__).with_name("shell_lines.toml").read_text())
INHERITED = "inherited() { false; echo $NOPE; return $1; }\n"


@pytest.fixture
def run_all(new_cluster):
    with new_cluster(1) as cluster:
        (functions := cluster.directory / "functions").write_text(INHERITED)
        client = cluster.client()
        flags = ["--index", "1", "--retries", "0", "--propagate", "--file", str(functions), "--env", "BASH_ENV=./functions"]

        def run(lines):
            with ThreadPoolExecutor(2) as pool:
                return list(pool.map(lambda line: client.attempt("scatter", *flags, "--leaf", line), lines))

        yield run


def under_plain_bash(line, folder):
    folder.mkdir()
    (folder / "functions").write_text(INHERITED)
    done = subprocess.run(["bash", "-c", line, "sh"], cwd=folder, env={"PATH": "/usr/bin:/bin", "BASH_ENV": "./functions"},
                          stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=60, check=False)
    return done.returncode, "" if done.returncode else done.stdout


def test_a_sound_line_gives_what_plain_bash_gives(run_all, tmp_path):
    results = zip(LINES["sound"], run_all(LINES["sound"]), strict=True)
    assert [(line, done.stdout, done.stderr) for number, (line, done) in enumerate(results)
            if (done.returncode, done.stdout) != under_plain_bash(line, tmp_path / str(number))] == []


def test_a_failure_anywhere_fails_the_line_and_is_named(run_all):
    def is_named(subject, said):
        return any(subject in line and ("|| true" in line or " is not set; " in line) for line in said.splitlines())

    results = zip(LINES["faulty"], run_all([line for line, _, _ in LINES["faulty"]]), strict=True)
    assert [(line, done.returncode, done.stderr) for (line, code, subject), done in results
            if (done.returncode, done.stdout) != (code, "") or not is_named(subject, done.stderr)] == []
