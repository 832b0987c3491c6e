"""The lines of a .gitignore, for a walk that skips ignored directories. As in git, a rule applies only to the entry that it names."""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass


@dataclass(frozen=True)
class IgnoreRule:
    regex: re.Pattern[str]
    ignores: bool
    needs_directory: bool

    def matches(self, name: str, is_directory: bool) -> bool:
        match = self.regex.search(name)
        # pathspec's only group is the slash after a parent directory that has matched.
        return match is not None and match.lastgroup is None and (is_directory or not self.needs_directory)


def parse_rules(text: str) -> Iterator[IgnoreRule]:
    from pathspec import GitIgnoreSpec  # Workers do not have it.

    for line in text.splitlines():
        needs_directory = line.rstrip(" ").endswith("/")
        glob = line.rstrip(" ")[:-1] if needs_directory else line
        for pattern in GitIgnoreSpec.from_lines([] if glob.strip() == "!" else [glob]).patterns:
            if regex := getattr(pattern, "regex", None):
                yield IgnoreRule(regex, bool(pattern.include), needs_directory)
