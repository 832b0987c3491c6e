"""Measures the time that jobs take on large hosts, on slow links and beside other users. Needs root.

Nodes are given more cores than the machine has, and leaves sleep. The limits on bytes and counts are in scripts/check engine.
"""

from bench import engine_dispatch, engine_sharing
from bench.options import parse_with_previous, parser_with_parts
from bench.report import Part, report
from cluster import install_packages

PARTS: dict[str, Part] = {
    "slow-lines": engine_dispatch.slow_lines,
    "locality": engine_dispatch.locality,
    "small-job": engine_dispatch.small_job,
    "one-line": engine_dispatch.one_line,
    "short-commands": engine_dispatch.short_commands,
    "strict": engine_dispatch.strict,
    "other-user": engine_sharing.other_user,
    "disk-shares": engine_sharing.disk_shares,
}


def main() -> int:
    options = parse_with_previous(parser_with_parts(__doc__, PARTS))
    install_packages("bench-engine")
    return report({name: PARTS[name] for name in options.parts}, options.binaries, options.previous)
