"""Pieces of shell lines whose fate under the checked shell is known, so that the reference needs no checks of its own.

None reads standard input. The reference runs them under plain bash, because the checks may not change what a sound line prints.
"""

import re
from dataclasses import dataclass

ADVICE = re.escape("|| true")


@dataclass(frozen=True)
class Failure:
    """A failure that the line's own exit code does not show."""

    text: str
    #: That of the command that has failed.
    code: int
    #: A regular expression for the remedy that the message must name.
    remedy: str = ADVICE
    #: Whether `sh` runs it without a warning of Coterie's.
    suits_lenient_job: bool = True


FAILURES = [
    Failure("sh -c 'echo partial; exit 3' | cat", 3),
    Failure('echo "<$NEVER_SET>"', 1, remedy="--env"),
    Failure("sh -c 'kill -SEGV $$' | cat", 139),
    Failure("no-such-program 2>/dev/null | wc -l", 127, suits_lenient_job=False),
    Failure("echo text | gzip -d | wc -c", 1),
    Failure("grep text no-such-file | wc -l", 2),
    Failure("if sh -c 'exit 4' | grep -q text; then echo found; fi", 4),
    Failure("{ sh -c 'exit 5'; echo later; } | cat", 5),
    Failure("""echo "<$(sh -c 'exit 6')>" """, 6),
    Failure("word=$(sh -c 'exit 8' | cat); echo next", 8),
    Failure("cat <(sh -c 'exit 9')", 9, suits_lenient_job=False),
    Failure("sh -c 'exit 10' & wait", 10),
    Failure("step() { sh -c 'exit 11'; echo later; }; step", 11),
    Failure("cd no-such-folder && ls; echo next", 1),
    Failure("cat no-such-file; echo next", 1),
    Failure("sh -c 'exit 65'; echo next", 65),
]
#: These succeed, although `bash -euo pipefail` would end at most of them, or take another branch.
SOUND = [
    "yes | head -n 2",
    "seq 999999 | sed s/^/n/ | head -n 1",
    "python3 -IS -c 'while True: print(1)' 2>/dev/null | head -n 1",
    "if seq 999999 | grep -q 5; then echo found; else echo missed; fi",
    "seq 3 | grep x | wc -l",
    "seq 3 | grep -c x",
    "count=$(seq 3 | grep -c x); echo $count",
    "echo a | cmp -s - /dev/null",
    "echo a | diff - /dev/null | wc -l",
    "[ a = b ] && echo equal",
    "sh -c 'exit 3' || echo tested",
    "sh -c 'exit 3' | cat || true",
    "sh -c 'exit 3'; echo $?",
    "! sh -c 'exit 3'",
    "until sh -c 'exit 3'; do echo once; break; done",
    "eval 'false; echo evaluated'",
    '[ -n "$NEVER_SET" ] || echo "<${NEVER_SET-}>"',
    "LIST=$LIST:more; echo $LIST",
]
SOUND_IN_BASH = ["diff <(seq 2) <(seq 3)", "echo {1..3}", "[[ $NEVER_SET ]] || echo -e 'a\\tb'", "n=0; ((n++)); echo $n"]
