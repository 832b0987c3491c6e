"""Which files the lint checks, with the real linters, in a tree without git. Run scripts/lint first to install them."""

import os
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
UNUSED_IMPORT, UNTYPED, UNQUOTED = "import os\n", "def f(x):\n    return x\n", "#!/bin/sh\nrm $1\n"


def lint(files):
    """The exit code, and the linters that failed."""
    with tempfile.TemporaryDirectory() as directory:
        for name, text in {"scripts/lib/lint-exempt.txt": "scripts/old\nscripts/old.py\n", **files}.items():
            Path(directory, name).parent.mkdir(parents=True, exist_ok=True)
            Path(directory, name).write_text(text)
        done = subprocess.run([sys.executable, ROOT / "scripts/lib/lint.py"], cwd=directory, stdout=subprocess.PIPE, text=True,
                              env=dict(os.environ, PATH=f"{ROOT}/.build/linters/bin:{os.environ['PATH']}"))
    return done.returncode, [line.split()[1].rstrip(":") for line in done.stdout.splitlines() if line.startswith("✘")]


@unittest.skipUnless((ROOT / ".build/linters/versions").exists(), "the linters are missing: scripts/lint installs them")
class Selection(unittest.TestCase):
    def test_old_files_and_build_products_are_exempt(self):
        self.assertEqual(lint({"scripts/old": UNQUOTED, "scripts/old.py": UNUSED_IMPORT, ".build/a.py": UNUSED_IMPORT}), (0, []))

    def test_new_scripts_are_found_by_their_first_line(self):
        files = {"scripts/a": UNQUOTED, "scripts/b": "#!/usr/bin/env python3\n" + UNUSED_IMPORT + UNTYPED}
        self.assertEqual(lint(files), (1, ["ruff", "mypy", "shellcheck"]))

    def test_tests_are_linted_but_need_no_types(self):
        self.assertEqual(lint({"Tests/a.py": UNUSED_IMPORT + UNTYPED}), (1, ["ruff"]))
