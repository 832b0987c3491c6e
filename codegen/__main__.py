"""Writes the files that are generated from codegen/job_options.py and codegen/limits.py. Needs no build."""

import argparse
import sys
from pathlib import Path

from . import limit_files, python_client, reference_page, retry, swift

REPOSITORY = Path(__file__).resolve().parents[1]


def main() -> int:
    parser = argparse.ArgumentParser(prog="python3 -m codegen", description=__doc__)
    parser.add_argument("--check", action="store_true", help="write nothing, and exit with 1 if a file is out of date")
    only_checks: bool = parser.parse_args().check
    is_stale = False
    for name, generate in (swift.FILES | retry.FILES | python_client.FILES | reference_page.FILES | limit_files.FILES).items():
        path, text = REPOSITORY / name, generate()
        if path.exists() and path.read_text("utf-8") == text:
            continue
        is_stale = True
        print(f"{name} is out of date (run: python3 -m codegen)" if only_checks else f"wrote {name}")
        if not only_checks:
            path.parent.mkdir(exist_ok=True)
            path.write_text(text, "utf-8")
    return int(only_checks and is_stale)


sys.exit(main())
