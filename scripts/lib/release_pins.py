#!/usr/bin/env python3
"""Records the interface that the previous release's user documentation shows, in testdata/releases/COMMIT/surface-*.txt. Needs root."""

import os
import subprocess
import sys
from pathlib import Path

import releases
from cluster import RELEASES, REPOSITORY, TIMEOUT, new_parser, program_directory, require_root, run_script
from release_manual import Manual

LIBRARY = Path(__file__).parent
LISTING_SECONDS = 10 * TIMEOUT


def listed(*command: str | Path, **variables: str) -> list[str]:
    return subprocess.check_output(command, env=os.environ | variables, text=True, timeout=LISTING_SECONDS).splitlines()


def help_texts(programs: Path, surface: list[str]) -> dict[str, str]:
    """What `--help` prints for each command that the lines of release_surface.py name. No help lists the parser's own `coterie help`."""
    commands = [line.split()[1:] for line in surface if line.startswith("command ") and line != "command coterie help"]
    return {" ".join([program, *words]): "\n".join(listed(programs / program, *words, "--help", COLUMNS="100"))
            for program, *words in [*commands, ["coterie-console"]]}


def save(part: str, lines: list[str], shown: list[str]) -> None:
    (RELEASES / releases.PREVIOUS / f"surface-{part}.txt").write_text("".join(f"{line}\n" for line in shown))
    print(f"{part}: the documentation shows {len(shown)} of {len(lines)} lines", flush=True)


def main() -> None:
    parser = new_parser(__doc__, binaries=False)
    parser.add_argument("programs", type=program_directory, help=f"the directory with the programs of {releases.PREVIOUS}")
    programs = parser.parse_args().programs
    require_root()
    sources = releases.export()
    surface = {part: listed(sys.executable, LIBRARY / "release_surface.py", programs, part) for part in ("commands", "cluster")}
    manual = Manual(sources, help_texts(programs, surface["commands"]))
    for part, lines in surface.items():
        save(part, lines, list(filter(manual.shows, lines)))
    subprocess.run([REPOSITORY / "scripts/test-python", "--install-only"], check=True, timeout=releases.BUILD_TIMEOUT)
    lines = listed(REPOSITORY / ".build/pytest/bin/python", LIBRARY / "release_python.py", PYTHONPATH=str(sources / "clients/python/src"))
    save("python", lines, list(filter(manual.shows_python, lines)))


if __name__ == "__main__":
    sys.exit(run_script(main))
