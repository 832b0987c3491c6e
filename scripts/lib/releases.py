"""The previous release: its commit, and its sources and programs for the checks and benchmarks that compare with it.

    python3 scripts/lib/releases.py    builds the previous release, and prints the directory of its programs

After a release (docs/internals/development.md, "Pinning a release", names the scripts that record it):

1. Record its stored state and journals, and add its commit to `StoredStateTests`.
2. Name it here and in `SurfaceTests`. Record its interface and corpus, and delete those of the release before, with the entries of
   accepted.toml. Add the newly documented declarations to ReleasedClientAPI.swift.
3. Raise `FeatureLevel.oldest` to its level. `FeatureLevelTests` then names every gate that can go: delete each with its old branch and
   its tests. Raise `oldestRelease` beside it, and `OLDEST` in the Python client.
4. Move the steps from the release before out of docs/operations/upgrade.md, into the changelog.
"""

import os
import subprocess
import sys
import tempfile
from pathlib import Path

from cluster import REPOSITORY, TIMEOUT, Failure, program_directory, run_script

#: Release 0.7.0, the only one that runs beside the working tree.
PREVIOUS = "02bfb184"
BUILD_TIMEOUT = 2 * 3600


def export() -> Path:
    """The release's sources. They stay in .build/earlier with their build, for the next run."""
    git = ["git", "-C", str(REPOSITORY)]
    found = subprocess.run([*git, "rev-parse", "--verify", PREVIOUS + "^{commit}"], capture_output=True, text=True, timeout=TIMEOUT, check=False)
    if found.returncode != 0:
        raise Failure(f"this clone has no commit {PREVIOUS} (if it is shallow: git fetch --unshallow)")
    sources = REPOSITORY / ".build/earlier" / found.stdout.strip()
    if not sources.exists():
        sources.parent.mkdir(parents=True, exist_ok=True)
        archive = subprocess.check_output([*git, "archive", "--prefix=tree/", sources.name], timeout=TIMEOUT)
        with tempfile.TemporaryDirectory(dir=sources.parent) as partial:
            subprocess.run(["tar", "-xC", partial], input=archive, check=True, timeout=TIMEOUT)
            Path(partial, "tree").rename(sources)
    return sources


def programs() -> Path:
    """Builds the release as it was shipped, and returns the directory of its programs."""
    sources = export()
    # The export has no repository of its own, so git would name the commit of the working tree.
    environment = {**os.environ, "COTERIE_COMMIT": sources.name[:12]}
    subprocess.run(["scripts/build-release"], cwd=sources, env=environment, stdout=sys.stderr, check=True, timeout=BUILD_TIMEOUT)
    return program_directory(str(sources / ".build/release"))


if __name__ == "__main__":
    sys.exit(run_script(lambda: print(programs())))
