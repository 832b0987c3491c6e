"""Decides which lines of a release's surface its user documentation shows. Only those are promised, and so only those are pinned.

The user documentation is the pages in PAGES, and what the programs print for `--help`.
The test is by name: a line counts if the pages have each of its names as code. It cannot tell two keys of the same name apart.
"""

import inspect
import multiprocessing.pool
import re
from collections.abc import Iterable, Mapping
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path

PAGES = ["README.md", *(f"docs/{folder}/*.md" for folder in ("start", "guides", "reference", "operations"))]
PYTHON_PAGES = ["docs/*/python.md", "docs/reference/job-options.md"]
#: A fenced block with its language, or an inline span.
CODE = re.compile(r"^ *```(\w*).*?$(.*?)^ *```|`([^`\n]+)`", re.MULTILINE | re.DOTALL)
#: The special methods that the pages show by their use: a `with` block, or a loop.
PROTOCOLS = {"__enter__", "__exit__", "__iter__"}
#: The pages describe these classes and JSON keys by reference: as Python's pools, Kubernetes' shapes and beanstalkd's keys.
STANDARD_CLASSES: dict[str, type] = {"Executor": ProcessPoolExecutor, "Pool": multiprocessing.pool.Pool}
STANDARD_KEYS = re.compile(r"^queue stats|^get .*\.(spec|metadata|containerStatuses|initContainerStatuses)\b")


def read(sources: Path, patterns: Iterable[str]) -> str:
    return "\n".join(path.read_text(encoding="utf-8") for pattern in patterns for path in sorted(sources.glob(pattern)))


def code_of(pages: str) -> str:
    """Each span and block between backticks. Blocks of `text` are help texts, whose ordinary words would pass for names."""
    return "\n".join(f"`{block or span}`" for language, block, span in CODE.findall(pages) if language != "text")


def words_of(text: str) -> set[str]:
    """With hyphens, as in flags and some keys, and also split at them."""
    return {*re.findall(r"[\w-]+", text), *re.findall(r"\w+", text)}


class Manual:
    """The user documentation of one release: the pages in its sources, and the help text of each command, by its command line."""

    def __init__(self, sources: Path, help_texts: Mapping[str, str]) -> None:
        self.text = read(sources, PAGES) + "".join(f"\n## {command}\n```text\n{text}\n```\n" for command, text in help_texts.items())
        self.sections = [(section, words_of(section)) for section in re.split(r"(?m)^(?=##+ )", self.text)]
        self.global_options = {word for section, words in self.sections if section.startswith("## Global options") for word in words}
        self.names = words_of(code := code_of(self.text))
        self.paths = {path.rstrip("/") or "/" for path in re.findall(r"(?<=[` ])/(?![A-Z])[\w/.-]*", code)}
        self.python = code_of(read(sources, PYTHON_PAGES))
        self.python_names = words_of(self.python)

    def has_flag(self, command: str, flag: str) -> bool:
        """One section names both, unless every command of `coterie` has the flag."""
        if command.split()[0] == "coterie" and flag in self.global_options:
            return command in self.text
        return any(flag in words and command in section for section, words in self.sections)

    def has_path(self, target: str) -> bool:
        """A segment in capitals stands for any, and the last ones of such a path may be left out."""
        segments = target.partition("?")[0].split("/")

        def matches(shown: list[str]) -> bool:
            return (len(shown) >= len(segments) and all(rest.isupper() for rest in shown[len(segments):])
                    and all(ours == theirs or theirs.isupper() for ours, theirs in zip(segments, shown, strict=False)))

        return any(matches(path.split("/")) for path in self.paths)

    def has_keys(self, path: str) -> bool:
        return all(key in self.names for key in path.partition(" = ")[0].replace("[]", "").split(".") if key)

    def has_source(self, source: str) -> bool:
        """The source of a JSON document or an answer is a request, or a command that the surface lists by itself."""
        return not source.startswith(("console ", "elector ")) or self.has_path(source.split()[2])

    def has_python(self, name: str) -> bool:
        """A name of the package, or `CLASS.MEMBER`. The pages reach most members through a variable, without naming the class."""
        owner, _, member = name.partition(".")
        if not member:
            return owner in self.python_names
        if member == "__init__":
            return owner in STANDARD_CLASSES
        is_standard = owner in STANDARD_CLASSES and hasattr(STANDARD_CLASSES[owner], member)
        return is_standard or member in PROTOCOLS or re.search(rf"[.`]{member}\b", self.python) is not None

    def has_keyword(self, function: str, keyword: str) -> bool:
        owner, _, member = function.partition(".")
        standard = getattr(STANDARD_CLASSES[owner], member, None) if owner in STANDARD_CLASSES else None
        return keyword != "self" and (keyword in self.python_names or callable(standard) and keyword in inspect.signature(standard).parameters)

    def shows(self, line: str) -> bool:
        """`line` is one of release_surface.py."""
        kind, _, rest = line.partition(" ")
        match kind, rest.split():
            case "command", _:
                return rest in self.text
            case "argument", [*command, _]:
                return " ".join(command) in self.text
            case "flag" | "option", [*command, flag]:
                return self.has_flag(" ".join(command), flag)
            case "json", _:
                source, _, keys = rest.partition(": ")
                return STANDARD_KEYS.search(rest) is not None or self.has_source(source) and self.has_keys(keys)
            case "route", _:
                return self.has_source(rest.partition(": ")[0])
            case "operation" | "parameter" | "field", [_, path, *keys]:
                return self.has_path(path) and all(map(self.has_keys, keys))
            case "metric", [name, *_]:
                return name in self.names
            case "label", [name, label]:
                return re.sub("_(bucket|count|sum)$", "", name) in self.names and label in self.names
        raise ValueError(f"no rule for this line: {line}")

    def shows_python(self, line: str) -> bool:
        """`line` is one of release_python.py."""
        match line.split():
            case ["name" | "member", name]:
                return self.has_python(name)
            case ["base", name, base]:
                return self.has_python(name) and base in self.python_names
            case ["argument", function, _]:
                return self.has_python(function) and function.rpartition(".")[2] not in PROTOCOLS
            case ["keyword" | "optional", function, keyword]:
                return self.has_python(function) and function.rpartition(".")[2] not in PROTOCOLS and self.has_keyword(function, keyword)
        raise ValueError(f"no rule for this line: {line}")
