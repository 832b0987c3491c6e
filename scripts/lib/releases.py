"""Earlier releases: their commits, and their sources and programs for the checks and benchmarks that compare with them.

    python3 scripts/lib/releases.py    builds the previous release, and prints the directory of its programs
"""

import os
import subprocess
import sys
import tempfile
from pathlib import Path

from cluster import REPOSITORY, TIMEOUT, Failure, program_directory, run_script

#: The releases 0.1.0 to 0.7.0. Only the last one runs beside the working tree.
PATH = ["cf94399", "f179d1b", "998d45ee", "7b2c6727", "ce0d12e9", "7e7d89d6", "02bfb184"]
PREVIOUS = PATH[-1]
BUILD_TIMEOUT = 2 * 3600
#: The debug configuration of those releases optimises their largest modules, and compiles file by file.
QUICK_BUILD = [str(REPOSITORY / "scripts/lib/swift-build"), "-c", "release", "-Xswiftc", "-Onone", "-debug-info-format", "none"]
PRODUCTS = ["coterie", "coterie-console", "coterie-init", "coterie-unpack"]


def export(commit: str) -> Path:
    """The sources of a commit. They stay in .build/earlier with their build, for the next run."""
    git = ["git", "-C", str(REPOSITORY)]
    found = subprocess.run([*git, "rev-parse", "--verify", commit + "^{commit}"], capture_output=True, text=True, timeout=TIMEOUT, check=False)
    if found.returncode != 0:
        raise Failure(f"this clone has no commit {commit} (if it is shallow: git fetch --unshallow)")
    sources = REPOSITORY / ".build/earlier" / found.stdout.strip()
    if not sources.exists():
        sources.parent.mkdir(parents=True, exist_ok=True)
        archive = subprocess.check_output([*git, "archive", "--prefix=tree/", sources.name], timeout=TIMEOUT)
        with tempfile.TemporaryDirectory(dir=sources.parent) as partial:
            subprocess.run(["tar", "-xC", partial], input=archive, check=True, timeout=TIMEOUT)
            Path(partial, "tree").rename(sources)
    return sources


def programs(commit: str) -> Path:
    """Builds a commit, and returns the directory of its programs.

    The previous release is the baseline of benchmarks, so it is built as it was shipped. Others are not optimised, which is quicker.
    """
    sources = export(commit)
    commands = [["scripts/build-release"]] if sources.name.startswith(PREVIOUS) else [[*QUICK_BUILD, "--product", name] for name in PRODUCTS]
    # The export has no repository of its own, so git would name the commit of the working tree.
    environment = {**os.environ, "COTERIE_COMMIT": sources.name[:12]}
    for command in commands:
        subprocess.run(command, cwd=sources, env=environment, stdout=sys.stderr, check=True, timeout=BUILD_TIMEOUT)
    return program_directory(str(sources / ".build/release"))


if __name__ == "__main__":
    sys.exit(run_script(lambda: print(programs(PREVIOUS))))
