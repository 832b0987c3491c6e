"""Plants the known bugs of testdata/mutants, and sees whether the simulator finds each.

Each file names a bug, perhaps its theme, and a text to replace. That must occur once in its file, inside a function or computed property.

Exits with 1 if a mutant survives its seeds, or if the unchanged program fails the same seeds.
"""

import os
import re
import shutil
import subprocess
from fnmatch import fnmatch
from pathlib import Path

from checks.mutant_sources import VARIABLE, Mutant, planted_sources, read_mutant
from cluster import REPOSITORY, Failure, new_parser
from releases import BUILD_TIMEOUT

#: The deadline is for a few seeds at a time. Otherwise a slow theme would look like a hang, and a surviving mutant as if it were found.
BATCH_SEEDS, BATCH_CPU_SECONDS = 20, 600
SIMULATOR = ".build/release/coterie-simulate"


def build(scratch: Path, planted: dict[str, str]) -> None:
    """Unchanged files keep their times, so that a second build compiles only what has changed."""
    kept = {file: (scratch / file).stat() for file, text in planted.items() if (scratch / file).exists() and (scratch / file).read_text() == text}
    for folder in ("Sources", "Tests", "Examples", "scripts"):
        shutil.rmtree(scratch / folder, ignore_errors=True)
        shutil.copytree(REPOSITORY / folder, scratch / folder, symlinks=True)
    shutil.copy2(REPOSITORY / "Package.swift", scratch)
    for file, text in planted.items():
        (scratch / file).write_text(text)
    for file, before in kept.items():
        os.utime(scratch / file, ns=(before.st_atime_ns, before.st_mtime_ns))
    subprocess.run([scratch / "scripts/build-release", "coterie-simulate"], stdout=2, check=True, timeout=BUILD_TIMEOUT)


def first_failure(scratch: Path, mutant: Mutant, seeds: int) -> tuple[int, str] | None:
    """The number of seeds that ran until one failed, and why it did."""
    for first in range(0, seeds, BATCH_SEEDS):
        words = ["prlimit", f"--cpu={BATCH_CPU_SECONDS}", str(scratch / SIMULATOR), "--verbose", "--from", str(first),
                 "--seeds", str(min(BATCH_SEEDS, seeds - first)), *(["--theme", mutant.theme] if mutant.theme else [])]
        done = subprocess.run(words, env={**os.environ, VARIABLE: str(mutant.number)}, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                              errors="replace", timeout=10 * BATCH_CPU_SECONDS, check=False)
        if done.returncode == 0:
            continue
        if not (begun := re.findall(r"^seed \d+$", done.stdout, re.MULTILINE)):
            raise Failure(f"the simulator did not start for {mutant.name}: {done.stdout}")
        why = re.search(r"^SEED=\d+: (.*) \(at \d|(Fatal error: .*)", done.stdout, re.MULTILINE)
        return first + len(begun), why[1] or why[2] if why else f"stops with code {done.returncode}"
    return None


def run(scratch: Path, mutants: list[Mutant], seeds: int) -> bool:
    controls = [Mutant(f"unchanged {theme}", 0, theme, {}) for theme in sorted({mutant.theme for mutant in mutants})]
    print(f"{'mutant':36} seeds  found by")
    has_passed = True
    for mutant in mutants + controls:
        failure = first_failure(scratch, mutant, seeds)
        is_right = (failure is None) == (mutant in controls)
        count, why = failure or (seeds, "nothing")
        print(f"{mutant.name:36} {count:5}  {'' if is_right else 'FAILED: '}{why[:110]}", flush=True)
        has_passed &= is_right
    return has_passed


def main() -> int:
    parser = new_parser(__doc__, binaries=False)
    parser.add_argument("--seeds", type=int, default=200, metavar="N", help="how many seeds a mutant may survive (default: 200)")
    parser.add_argument("--only", default="*", metavar="PATTERN,…", help="the mutants to run (default: all)")
    parser.add_argument("--scratch", type=Path, default=REPOSITORY / ".build/mutants", metavar="DIR", help="where to build (default: .build/mutants)")
    part = parser.add_mutually_exclusive_group()
    part.add_argument("--check", action="store_true", help="only see whether all mutants still apply")
    part.add_argument("--build", action="store_true", help="only build")
    part.add_argument("--run", action="store_true", help="only run what --build has made")
    options = parser.parse_args()
    mutants = [read_mutant(path, number, REPOSITORY) for number, path in enumerate(sorted(REPOSITORY.glob("testdata/mutants/*.mutant")), 1)]
    patterns = options.only.split(",")
    for pattern in patterns:
        if not any(fnmatch(mutant.name, pattern) for mutant in mutants):
            parser.error(f"no mutant is named {pattern}")
    planted = planted_sources(mutants, REPOSITORY)
    if options.check:
        print(f"{len(mutants)} mutants apply")
        return 0
    scratch = options.scratch.absolute() / "tree"
    if not options.run:
        build(scratch, planted)
    chosen = [mutant for mutant in mutants if any(fnmatch(mutant.name, pattern) for pattern in patterns)]
    return 0 if options.build or run(scratch, chosen, options.seeds) else 1
