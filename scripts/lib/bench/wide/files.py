"""Jobs that take and return files: --files, --out, --in-place and chains."""

import functools
import shlex
from collections.abc import Iterator

from bench.wide.case import Case, Peer
from bench.wide.desk import SUM, XARGS, Desk
from bench.wide.inputs import write_large_files, write_tree


def each(top: str, line: str) -> str:
    return f"find {top} -type f | {XARGS} -n1 bash -c {shlex.quote(line)} -"


def contents(top: str) -> str:
    return f"cd {top}; find . -type f | sort | xargs cksum | cksum"


def cases(desk: Desk) -> Iterator[Case]:
    desk.up()
    count, size = desk.pick(100, 2000), desk.pick(8, 200)
    small = functools.partial(write_tree, desk.directory / "small", count)
    many = functools.partial(write_tree, desk.directory / "small", count * 5)
    large = functools.partial(write_large_files, desk.directory / "large", size)
    leaf, clear = 'cksum "$1"', "rm -rf got copy"
    yield Case("files.small", f"--files, {count} of 2 kB", f"coterie scatter --files 'small/*/*' --leaf '{leaf}' | sort",
               [Peer("xargs", each("small", leaf) + " | sort")], renew=small)
    yield Case("files.large", f"--files, 4 with {size} MB", f"coterie scatter --files 'large/*' --leaf '{leaf}' | sort",
               [Peer("cp, sync and xargs", f"cp -r large copy; sync copy/*; {each('large', leaf)} | sort")], renew=large, reset=clear)
    leaf = 'cat "$1"/* | cksum'
    yield Case("files.folders", f"--files, {count // 20} folders of 100", f"coterie scatter --files 'small/*/' --leaf '{leaf}' | sort",
               [Peer("tar | tar, xargs", f"mkdir copy; tar c small | tar xC copy; ls -d copy/small/* | {XARGS} -n1 bash -c '{leaf}' - | sort")],
               renew=many, reset=clear)

    split = f"seq {count * 5} | split -l1 -a5 - "
    yield Case("out.many", f"--out, {count * 5} files of one shard", f"coterie scatter --index 1 --out got --leaf '{split}$COTERIE_OUT/'",
               [Peer("split, tar | tar", f"mkdir got copy; {split}copy/; tar cC copy . | tar xC got; rm -r copy")], reset=clear, result=contents("got"))
    yield Case("out.each", f"--out, a file from each of {count} shards",
               """coterie scatter --files 'small/*/*' --out got --leaf 'cp "$1" "$COTERIE_OUT/$1"'""",
               [Peer("xargs", "ls -d small/* | sed s,^,got/, | xargs mkdir -p; " + each("small", 'cp "$1" "got/$1"'))],
               renew=small, reset=clear, result=contents("got"))
    make = f"head -c {size * 250_000} /dev/urandom >"
    yield Case("out.large", f"--out, 4 files with {size} MB", f"coterie scatter --index 4 --out got --leaf '{make}$COTERIE_OUT/$COTERIE_SHARD'",
               [Peer("xargs and sync", f"mkdir got; seq 0 3 | {XARGS} -n1 bash -c '{make}got/$0; sync got/$0'")], reset=clear, result="wc -c got/*")

    for name, what, top, pattern, leaf, renew in [
        ("gzip", f"gzip of {count} files", "small", "*/*", 'gzip -n "$1"', small),
        ("edit", f"sed -i on {count} files", "small", "*/*", 'sed -i s/a/b/ "$1"', small),
        ("large", f"a line more in 4 files with {size} MB", "large", "*", 'echo >>"$1"', large),
    ]:
        yield Case(f"inplace.{name}", f"--in-place, {what}", f"coterie scatter --in-place --files 'copy/{pattern}' --leaf '{leaf}'",
                   [Peer("xargs", each("copy", leaf))], renew=renew, reset=f"{clear}; cp -r {top} copy", result=contents("copy"))

    stage = "coterie scatter --detach"
    yield Case("chain.each", f"three stages, {count // 4} files",
               f"""a=$({stage} --files 'small/*/*' --leaf 'rev "$1" >$COTERIE_OUT/a'); b=$({stage} --each $a --leaf 'rev a >$COTERIE_OUT/b')
                   coterie scatter --each $b --leaf 'cksum <b' | sort""",
               [Peer("xargs, three times", "mkdir got copy; " + "; ".join(
                   [each("small", 'rev "$1" >copy/${1//\\//-}'), each("copy", 'rev "$1" >got/${1##*/}'), each("got", 'cksum <"$1"')]) + " | sort")],
               renew=functools.partial(write_tree, desk.directory / "small", count // 4), reset=clear)
    yield Case("chain.from", f"two stages, {size} MB of output between them",
               f"a=$({stage} --files 'large/*' --leaf 'base64 \"$1\"'); coterie scatter --from $a --leaf 'wc -l' | {SUM}",
               [Peer("a file between them", "for file in large/*; do base64 $file; done >copy; sync copy; wc -l <copy")],
               renew=functools.partial(write_large_files, desk.directory / "large", size * 3 // 4), reset=clear)
