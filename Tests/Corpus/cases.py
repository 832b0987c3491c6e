"""The cases of the corpus, their results, and the files that hold both."""

import difflib
import hashlib
import json
import tomllib
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Self

from cluster import RELEASES, Failure
from releases import PREVIOUS

FOLDER = Path(__file__).parent
RECORDING = RELEASES / PREVIOUS / "corpus.json"
DIGEST_DIGITS = 12


@dataclass(frozen=True)
class Case:
    """One table of a file in cases/. It runs in a directory that has only `files`."""

    #: The file's stem and the table's name, such as `streams/binary-output`.
    name: str
    #: A bash script that follows prelude.sh.
    shell: str = ""
    #: A program that runs as main.py.
    python: str = ""
    files: dict[str, str] = field(default_factory=dict)
    #: A job fails on purpose, so Coterie's messages are not warnings.
    fails: bool = False

    @property
    def digest(self) -> str:
        return hashlib.sha256(json.dumps([self.shell, self.python, self.files], sort_keys=True).encode()).hexdigest()[:DIGEST_DIGITS]


@dataclass(frozen=True)
class Result:
    """What a case gives, without messages and timings."""

    exit: int = 0
    stdout: str = ""
    #: What is in the case's folder `out` afterwards.
    files: dict[str, str] = field(default_factory=dict)

    @classmethod
    def decode(cls, document: dict[str, Any]) -> Self:
        return cls(document["exit"], "".join(document["stdout"]), document.get("files", {}))

    def encode(self) -> dict[str, Any]:
        return {"exit": self.exit, "stdout": self.stdout.splitlines(keepends=True)} | ({"files": self.files} if self.files else {})

    def lines(self) -> list[str]:
        output = [f"stdout {line!r}" for line in self.stdout.splitlines(keepends=True)]
        return [f"exit {self.exit}", *output, *(f"file {path}: {content!r}" for path, content in sorted(self.files.items()))]

    def difference(self, other: Self) -> str:
        """Marks this result's lines with - and the other's with +."""
        return "\n".join(line for line in difflib.ndiff(self.lines(), other.lines()) if line.startswith(("-", "+")))


@dataclass(frozen=True)
class Record:
    """What the previous release gave for one case."""

    #: That of the case when it was recorded.
    digest: str
    result: Result


#: The records, by the name of their case.
Recording = dict[str, Record]


def load_cases() -> dict[str, Case]:
    cases = {}
    for path in sorted(FOLDER.glob("cases/*.toml")):
        try:
            found = [Case(f"{path.stem}/{name}", **table) for name, table in tomllib.loads(path.read_text(encoding="utf-8")).items()]
        except (tomllib.TOMLDecodeError, TypeError) as error:
            raise Failure(f"{path}: {error}") from None
        for case in found:
            if bool(case.shell) == bool(case.python):
                raise Failure(f"{case.name} needs either `shell` or `python`")
            cases[case.name] = case
    return cases


def load_recording() -> Recording:
    """Empty until the release is recorded."""
    documents = json.loads(RECORDING.read_text(encoding="utf-8")) if RECORDING.exists() else {}
    return {name: Record(document["digest"], Result.decode(document)) for name, document in documents.items()}


def save_recording(recording: Recording) -> None:
    documents = {name: {"digest": record.digest} | record.result.encode() for name, record in sorted(recording.items())}
    RECORDING.parent.mkdir(exist_ok=True)
    RECORDING.write_text(json.dumps(documents, indent=1, ensure_ascii=False) + "\n", encoding="utf-8")
