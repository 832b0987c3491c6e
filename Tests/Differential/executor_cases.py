"""Generates plans for executor_project/main.py, and runs them on Coterie's executor or on a process pool."""

import json
import shutil
import subprocess
import sys
from pathlib import Path

from cases import Outcome
from cluster import HTTP_PORTS

PROJECT = Path(__file__).with_name("executor_project")
BEHAVIOURS = ["pure", "raises", "mutates_state", "mutates_argument", "reads_rebound_global", "reads_filled_global", "reads_package_data"]
FORMS = ["partial", "method", "object", "argument", "function"]


def plan(rng, is_slow):
    """`edits` change a module before a step, and reload it or not."""
    def step():
        return {
            "home": rng.choice(["script", "package"]), "behaviour": rng.choice([*BEHAVIOURS, "reads_version"]), "form": rng.choice(FORMS),
            "style": rng.choice(["map", "submit"]), "calls": rng.choice([1, 7, 40, 200]),
            "edit": rng.choice(["none"] * 8 + ["reload", "keep loaded"]),
        }

    steps = [step() for _ in range(rng.randint(2, 6))]
    steps[0]["edit"] = "none"
    return {"workers": rng.choice([1, 1, 2]), "initializes": rng.random() < 0.6, "pause": 1.0 * is_slow, "steps": steps}


def run(site, plan, directory, pool):
    """`pool` is `coterie` or `processes`."""
    project = shutil.copytree(PROJECT, directory / pool, ignore=shutil.ignore_patterns("__pycache__"))
    environment = site.environment | {
        "PYTHONPATH": str(site.python_client / "src"), "COTERIE_KEY_FILE": str(site.key_file),
        "COTERIE_URL": ",".join(f"http://127.0.0.1:{port}" for port in HTTP_PORTS),
    }
    done = subprocess.run([sys.executable, "main.py", pool, json.dumps(plan)], cwd=project, env=environment, capture_output=True)
    return Outcome("failed" if done.returncode else "succeeded", done.stdout, None, done.stderr.decode(errors="replace").splitlines()[-5:])
