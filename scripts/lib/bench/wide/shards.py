"""Scatter jobs on the command line: small jobs, each way of making shards, merges, and reading a job's record."""

import functools
import shlex
from collections.abc import Iterator

from bench.wide.case import Case, Peer
from bench.wide.desk import SLOTS, SUM, XARGS, Desk
from bench.wide.inputs import HEADER, table_rows, write_table

PIPE = f"parallel --pipe --keep-order --jobs {SLOTS} --block 4M"


def tiny() -> Iterator[Case]:
    yield Case("tiny.version", "coterie version", "coterie version >/dev/null", [Peer("curl --version", "curl --version >/dev/null")])
    yield Case("tiny.job", "a job of one shard", "coterie scatter --index 1 --leaf 'echo 1'",
               [Peer("xargs", "echo 1 | xargs bash -c 'echo 1'"), Peer("parallel", "parallel echo ::: 1")])
    yield Case("tiny.sleeps", "three shards of 0.2 s", "coterie scatter --index 3 --leaf 'sleep 0.2'",
               [Peer("xargs", "seq 3 | xargs -P3 -n1 bash -c 'sleep 0.2'")])
    yield Case("merge.tiny", "12 shards and a merge", f"seq 100 | coterie scatter --shards 12 --leaf cat --merge {shlex.quote(SUM)}",
               [Peer("xargs | awk", f"""seq 100 | xargs -n9 bash -c 'printf "%s\\n" "$@"' - | {SUM}""")])


def sharders(desk: Desk) -> Iterator[Case]:
    count = desk.pick(100, 2000)
    (desk.directory / "sheet.csv").write_text(HEADER + table_rows(count))
    numbers = f"seq 0 {count - 1}"
    for name, flags, word, shell in [
        ("index", f"--index {count}", "$COTERIE_SHARD", "bash"),
        ("no-strict", f"--no-strict --index {count}", "$COTERIE_SHARD", "sh"),
        ("args", "--args", "$1", "bash"),
        ("grid", f"--grid number=0..{count - 1}", "$number", "bash"),
        ("rows", "--rows sheet.csv", "$id", "bash"),
        ("checkpoint", f"--checkpoint state --index {count}", "$COTERIE_SHARD", "bash"),
        ("limits", f"--memory 100MiB --shard-timeout 1m --index {count}", "$COTERIE_SHARD", "bash"),
    ]:
        yield Case(f"shards.{name}", f"{count} shards, {flags}",
                   f"{numbers + ' | ' if name == 'args' else ''}coterie scatter {flags} --leaf 'echo \"{word}\"'",
                   [Peer("xargs", f"{numbers} | {XARGS} -n1 {shell} -c 'echo $0' | sort -n")], expected=numbers)
    # The lines above are single programs, for which a leaf starts no shell.
    for name, what, line in [("shell", "a line that needs bash", "echo $((1 + 1))"), ("pipeline", "three programs", "seq 3 | sort | wc -l")]:
        yield Case(f"shards.{name}", f"{count} shards of {what}", f"coterie scatter --index {count} --leaf '{line}'",
                   [Peer("xargs", f"{numbers} | {XARGS} -n1 bash -c '{line}'")])
    numbers = f"seq {count * 100}"
    yield Case("shards.stream", f"{count * 100} shards, --stream-leaf", f"{numbers} | coterie scatter --stream-leaf --leaf cat | cksum",
               [Peer("parallel --pipe", f"{numbers} | {PIPE} cat | cksum")])


def records(desk: Desk) -> Iterator[Case]:
    size, path = desk.pick(5, 200), desk.directory / "table"
    plain = functools.partial(write_table, path, size)
    for name, ours, theirs, leaf, renew in [
        ("lines", "", "", "wc -l", plain),
        ("csv", "--csv", "--header :", "tail -n +2 | wc -l", functools.partial(plain, HEADER)),
        ("fasta", "--record-start '>'", "--recstart '>'", "wc -l", functools.partial(plain, as_fasta=True)),
        ("groups", "--record-lines 4", "-L4", "wc -l", plain),
    ]:
        yield Case(f"records.{name}", f"wc -l of {size} MB {ours}".strip(), f"coterie scatter {ours} --input table --leaf '{leaf}' | {SUM}",
                   [Peer("parallel --pipe", f"{PIPE} {theirs} '{leaf}' <table | {SUM}")], renew=renew)
    yield Case("records.pipe", f"cat of {size} MB from a pipe", "cat table | coterie scatter --leaf cat | cksum",
               [Peer("parallel --pipe", f"cat table | {PIPE} cat | cksum")], renew=plain)
    yield Case("records.gzip", f"wc -l of {size} MB in gzip", f"coterie scatter --input table.gz --leaf 'wc -l' | {SUM}",
               [Peer("zcat | parallel --pipe", f"zcat table.gz | {PIPE} wc -l | {SUM}")], renew=lambda: (plain(), desk.run("gzip -1f table")))
    yield Case("merge.bulk", f"{size} MB through --merge", "coterie scatter --input table --leaf cat --merge cksum",
               [Peer("parallel --pipe | cksum", f"{PIPE} cat <table | cksum")], renew=plain)


def gathers(desk: Desk) -> Iterator[Case]:
    """The peers read the same facts from a plain file."""
    count = desk.pick(1000, 100_000)
    prepare = f"[ -e numbers ] || {{ seq {count} >numbers; coterie scatter --name big --stream-leaf --leaf cat <numbers; }}"
    for name, ours, theirs in [
        ("list", "list | grep -c big", "grep -cx 1 numbers"),
        ("show", "show big >/dev/null", "head -1 numbers >/dev/null"),
        ("result", "result big | cksum", "cat numbers | cksum"),
        ("one", f"result big --shard {count - 1}", "tail -1 numbers"),
        ("shards", "shards big | tail -n +2 | wc -l", """awk '{ printf "%-8s done node0 0 1 1ms %s\\n", $1, $1 }' numbers | wc -l"""),
        ("logs", "logs big", "sed -n /error/p numbers"),
    ]:
        yield Case(f"gather.{name}", f"gather {ours.partition(' |')[0].partition(' >')[0]}, {count} shards", f"coterie gather {ours}",
                   [Peer(theirs.split()[0], theirs)], prepare=prepare)


def cases(desk: Desk) -> Iterator[Case]:
    desk.up()
    if desk.is_small:
        yield from tiny()
    yield from sharders(desk)
    yield from records(desk)
    yield from gathers(desk)


def free_cores(desk: Desk) -> Iterator[Case]:
    """The shards sleep, so the nodes may claim more cores than the machine has."""
    if desk.is_small:
        desk.up("--cores", "6")
        yield Case("free.six", "six shards of 0.2 s on six cores", "coterie scatter --index 6 --leaf 'sleep 0.2'",
                   [Peer("one shard", "coterie scatter --index 1 --leaf 'sleep 0.2'", most=1.25)])
