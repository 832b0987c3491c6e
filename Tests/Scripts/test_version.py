"""The copies of the program's version."""

import subprocess
import sys

from cluster import REPOSITORY


def test_the_wheel_and_the_examples_have_the_programs_version():
    done = subprocess.run([sys.executable, REPOSITORY / "scripts/lib/version.py"], capture_output=True, text=True, timeout=60)
    assert done.returncode == 0, f"these have another version: {done.stdout}{done.stderr}"
