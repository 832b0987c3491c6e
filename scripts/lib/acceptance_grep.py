"""Runs the quick start's job with grep, exactly as written there, and compares its output with plain grep's."""

import random
import re
from pathlib import Path

from acceptance_host import Host
from fresh_system import ROOT, Failure

PAGE = "docs/start/quick-start.md"
GREP = 'grep " 500$"'
COMPRESSED = "compressed log"
# The number of lines in the log, and how many of them match.
CASES = {
    "no match": (50_000, 0),
    "one match": (50_000, 1),
    "many matches": (50_000, 7_000),
    "fewer lines than shards": (3, 2),
    "empty log": (0, 0),
    COMPRESSED: (50_000, 28),
}


def documented_command() -> str:
    page = Path(ROOT, PAGE).read_text(encoding="utf-8")
    commands: list[str] = re.findall(r"(?m)^[ $]*(coterie scatter (?:.*\\\n)*.*)", page)
    parts = [GREP, "< access.log", "> errors.log"]
    for command in commands:
        if all(part in command for part in parts):
            return command
    raise Failure(f"a `coterie scatter` command in {PAGE} must contain: {', '.join(parts)}")


def access_log(lines: int, matches: int) -> str:
    """Lines of different lengths, with near misses, and without a newline after the last."""
    generator = random.Random(lines + matches)
    matching = set(generator.sample(range(lines), matches))
    paths = ["/", "/500", "/search?q=error 500 ", "/café/日本", "/" + "x" * 300, "/a\\b'$HOME'"]
    return "\n".join(
        f'192.0.2.{line % 256} - - [{line}] "GET {generator.choice(paths)} HTTP/1.1" '
        + ("500" if line in matching else generator.choice(["200", "404", "5000", "1500", "500 "]))
        for line in range(lines))


def check(host: Host, case: str) -> None:
    lines, matches = CASES[case]
    host.run("rm -f errors.log; cat > access.log", access_log(lines, matches))
    host.run(f"{GREP} < access.log > expected.log; test $(wc -l < expected.log) = {matches}")
    if case == COMPRESSED:
        host.run("gzip access.log && mv access.log.gz access.log")
    host.run(documented_command())
    host.run("cmp expected.log errors.log")
