"""Plants all mutants in one copy of the sources, so that a single build serves them all.

Each function that a mutant changes becomes a `switch` over its versions. The variable COTERIE_MUTANT selects one by its number.
"""

import re
from collections import defaultdict
from dataclasses import dataclass
from pathlib import Path

from cluster import Failure

VARIABLE = "COTERIE_MUTANT"
SELECTOR = {"Sources/Ground/Model/ActiveMutant.swift": f'import Glibc\npublic let activeMutant: Int32 = getenv("{VARIABLE}").map {{ atoi($0) }} ?? 0\n'}
REPLACEMENT = re.compile(r"^file (\S+)\n--- old\n(.*?)\n--- new\n(.*?)\n?--- end$", re.MULTILINE | re.DOTALL)
#: A function, initializer or computed property. In formatted sources, its body ends on the line where it begins, or at its own indentation.
DECLARATION = re.compile(
    r"^(?P<indent> *)(?:[@\w]+ )*(?:(?:func |init\b)(?:[^{}]|= \{.*?\})*?|var \w+: [^={\n]+)(?<!= )\{"
    r"(?:(?P<line>.*)\}$|(?P<block>\n(?s:.*?))^(?P=indent)\})", re.MULTILINE)


@dataclass(frozen=True)
class Mutant:
    name: str
    #: From 1; 0 selects the unchanged program.
    number: int
    #: Empty for the ordinary worlds.
    theme: str
    #: The changed files, by their paths.
    sources: dict[str, str]


def read_mutant(path: Path, number: int, root: Path) -> Mutant:
    text = path.read_text()
    sources: dict[str, str] = {}
    for file, old, new in REPLACEMENT.findall(text):
        source = sources.get(file) or (root / file).read_text()
        if (count := source.count(old)) != 1:
            raise Failure(f"{path}: the text to replace must be in {file} once, and is there {count} times:\n{old}")
        sources[file] = source.replace(old, new)
    if not sources:
        raise Failure(f"{path}: it replaces nothing")
    return Mutant(path.stem, number, "".join(re.findall(r"^theme (\S+)$", text, re.MULTILINE)), sources)


def split_bodies(source: str) -> list[str]:
    """The source in pieces, of which every second is the body of a declaration."""
    cuts = [cut for match in DECLARATION.finditer(source) for cut in match.span("block" if match["line"] is None else "line")]
    return [source[start:end] for start, end in zip([0, *cuts], [*cuts, len(source)], strict=True)]


def combine(file: str, source: str, mutants: list[Mutant]) -> str:
    pieces = split_bodies(source)
    cases: dict[int, str] = defaultdict(str)
    for mutant in mutants:
        changed = split_bodies(mutant.sources[file])
        if changed[::2] != pieces[::2]:
            raise Failure(f"the mutant {mutant.name} must change only the bodies of functions and computed properties in {file}")
        for index, body in enumerate(changed):
            if body != pieces[index]:
                cases[index] += f"case {mutant.number}:\n{body}\n"
    for index, versions in cases.items():
        pieces[index] = f"\nswitch activeMutant {{\n{versions}default:\n{pieces[index]}\n}}\n"
    return "import Model\n" + "".join(pieces)


def planted_sources(mutants: list[Mutant], root: Path) -> dict[str, str]:
    """The files that differ from those below `root`, by their paths."""
    files = {file for mutant in mutants for file in mutant.sources}
    return SELECTOR | {file: combine(file, (root / file).read_text(), [mutant for mutant in mutants if file in mutant.sources]) for file in files}
