"""Nothing that a released wheel offered may disappear."""

import os
import subprocess
import sys

from clusters import CLIENT, TIMEOUT

REPOSITORY = CLIENT.parents[1]


def test_released_names_and_parameters_remain() -> None:
    command = [sys.executable, str(REPOSITORY / "scripts/lib/release_python.py")]
    offered = subprocess.check_output(command, env=os.environ | {"PYTHONPATH": str(CLIENT / "src")}, text=True, timeout=TIMEOUT)
    pinned = {line for path in REPOSITORY.glob("testdata/releases/*/surface-python.txt") for line in path.read_text().splitlines()}
    assert pinned
    assert pinned - set(offered.splitlines()) == set()
