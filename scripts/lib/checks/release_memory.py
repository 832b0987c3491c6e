"""What the release check remembers: which steps have passed on which sources, and which mutants come next."""

import hashlib
import json
import os
import random
import subprocess
from collections.abc import Iterable
from dataclasses import asdict, dataclass
from pathlib import Path

from cluster import TIMEOUT

DIRECTORY = Path(".build/release-check")
LAST_MUTANT = DIRECTORY / "last-mutant"
MUTANTS_PER_RUN = 10


def is_manual(path: Path) -> bool:
    return path.parts[0] == "docs" or (path.suffix == ".md" and path.parts[0] not in ("Sources", "Tests", "testdata"))


def file_digest(path: Path) -> str:
    if path.is_symlink():
        return f"link to {path.readlink()}"
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest() + "x" * os.access(path, os.X_OK)


def stamp(path: Path) -> str:
    status = path.stat(follow_symlinks=False)
    return f"{path} {status.st_size} {status.st_mtime_ns}"


def source_files(pages: Iterable[str]) -> list[Path]:
    """The working tree's files that git does not ignore, committed or not. Of the manual, only `pages`."""
    listed = subprocess.check_output(["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"], timeout=TIMEOUT)
    paths = {Path(os.fsdecode(name)) for name in listed.split(b"\0") if name}
    return sorted(path for path in paths if (path.is_file() or path.is_symlink()) and (not is_manual(path) or str(path) in pages))


def source_stamps(pages: Iterable[str]) -> list[str]:
    """Unlike digests, these also reveal an edit that has been undone."""
    return [stamp(path) for path in source_files(pages)]


def product_stamps(patterns: Iterable[str]) -> list[str]:
    """Sizes and times, because a build of other sources leaves products with the same names."""
    return [stamp(path) for pattern in patterns for path in sorted(Path().glob(pattern))]


@dataclass(frozen=True)
class Sources:
    #: One digest of everything but the manual.
    code: str
    #: The digest of each page of the manual that a step reads.
    pages: dict[str, str]

    def agrees_with(self, other: "Sources") -> bool:
        """Compares only the pages that both read."""
        return self.code == other.code and all(self.pages[page] == other.pages[page] for page in self.pages.keys() & other.pages.keys())


def read_sources(pages: Iterable[str]) -> Sources:
    digests = {path: file_digest(path) for path in source_files(pages)}
    code = json.dumps({str(path): digest for path, digest in digests.items() if not is_manual(path)})
    return Sources(hashlib.sha256(code.encode()).hexdigest(), {str(path): digest for path, digest in digests.items() if is_manual(path)})


@dataclass(frozen=True)
class Pass:
    command: str
    sources: Sources
    products: list[str]


def record_path(step: str) -> Path:
    return DIRECTORY / f"{step}.passed"


def recall(step: str) -> Pass | None:
    """A record that is missing, cut short or in another format only makes its step run again."""
    try:
        record = json.loads(record_path(step).read_text())
        return Pass(record["command"], Sources(**record["sources"]), record["products"])
    except (FileNotFoundError, ValueError, KeyError, TypeError):
        return None


def remember(step: str, record: Pass) -> None:
    record_path(step).write_text(json.dumps(asdict(record)))


def forget(step: str) -> None:
    record_path(step).unlink(missing_ok=True)


def next_mutants() -> list[str]:
    """Those after the last that passed, in a circle. A new clone begins anywhere, so that clones do not all try the same ones."""
    names = sorted(path.stem for path in Path("testdata/mutants").glob("*.mutant"))
    if LAST_MUTANT.exists():
        last = LAST_MUTANT.read_text()
        first = sum(name <= last for name in names)
    else:
        first = random.randrange(len(names))
    chosen = (names[first:] + names[:first])[:MUTANTS_PER_RUN]
    # A run that fails must be repeated with the same mutants.
    LAST_MUTANT.write_text(names[first - 1])
    return chosen


def advance_mutants(passed: list[str]) -> None:
    LAST_MUTANT.write_text(passed[-1])
