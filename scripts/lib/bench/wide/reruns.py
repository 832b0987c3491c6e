"""Jobs that meet earlier work: --cache, --dry-run, shipped projects and setups."""

import time
from collections.abc import Iterator

from bench.wide.case import Case, Peer
from bench.wide.desk import SLOTS, XARGS, Desk
from bench.wide.inputs import copy_project, write_large_files, write_tree

MAKEFILE = """\
.PHONY: small large
small: $(patsubst %,made/%,$(wildcard small/*/*))
\t@find made/small -type f | sort | xargs cat
large: $(patsubst %,made/%,$(wildcard large/*))
\t@cat $^
made/%: %
\t@mkdir -p $(@D); cksum $< >$@
"""
#: The client reads a file again as long as it is very new.
AGE_SECONDS = 3


def cache(desk: Desk) -> Iterator[Case]:
    count, size, top = desk.pick(100, 2000), desk.pick(8, 200), desk.directory
    (top / "Makefile").write_text(MAKEFILE)
    make = f"make -rs -j{SLOTS}"

    def job(pattern: str, flags: str = "") -> str:
        return f"""coterie scatter --cache {flags} --files '{pattern}' --leaf 'cksum "$1"'"""

    def fill() -> None:
        if not (top / "large").exists():
            write_tree(top / "small", count)
            write_large_files(top / "large", size)
            time.sleep(AGE_SECONDS)
            desk.run(f"{job('small/*/*')}; {job('large/*')}; {make} small large")

    for name, what, pattern, renew in [
        ("small", f"{count} hits", "small/*/*", None),
        ("large", f"4 hits, {size} MB", "large/*", None),
        ("edit", f"{count} files, one of them edited", "small/*/*", "echo >>small/000/00.txt"),
        ("touch", f"4 hits, {size} MB, one file touched", "large/*", "touch large/0.bin"),
    ]:
        yield Case(f"cache.{name}", f"--cache, {what}", job(pattern), [Peer("make", f"{make} {pattern.partition('/')[0]}")], prepare=fill, renew=renew)
    yield Case("dryrun.hits", f"--dry-run, {count} hits", job("small/*/*", "--dry-run") + " >/dev/null",
               [Peer("make -n", f"{make} -n small >/dev/null")], prepare=fill)
    yield Case("dryrun.new", f"--dry-run, 4 new files with {size} MB", job("new/*", "--dry-run") + " >/dev/null",
               [Peer("parallel --dry-run", "parallel --dry-run cksum ::: new/* >/dev/null")], renew=lambda: write_large_files(top / "new", size))
    yield Case("cache.first", f"--cache, {count} misses", job("small/*/*"), [Peer("make", f"{make} small")],
               renew=lambda: write_tree(top / "small", count))
    # Each shard reads about a hundred of the host's files, which the cache records, and checks before a hit.
    leaf, count = '/usr/bin/python3 -c "import asyncio, email.parser; print(1)"', count // 20
    imports = f"coterie scatter --cache --index {count} --leaf '{leaf}'"
    yield Case("cache.host-first", f"--cache, {count} misses that import modules of the host", imports + " --refresh",
               [Peer("xargs", f"seq {count} | {XARGS} -n1 bash -c '{leaf}'")])
    yield Case("cache.host-again", f"--cache, {count} hits that depend on those modules", imports,
               [Peer("find", f"find /usr/lib/python3* -newer Makefile >/dev/null; seq {count} | sed c1")], warms_up=True)


def projects(desk: Desk) -> Iterator[Case]:
    what, count = desk.pick("60 files", "1,400 files and 50 MB"), desk.pick(50, 500)
    checksum = "cksum __future__.py" if not desk.is_small else "cksum __init__.py"
    job, rsync = f"coterie scatter --workdir project --index 1 --leaf '{checksum}'", Peer("rsync", f"rsync -a project/ mirror; cd mirror; {checksum}")

    def prepare() -> None:
        if not (desk.directory / "project").exists():
            copy_project(desk.directory / "project", is_small=desk.is_small)
            time.sleep(AGE_SECONDS)

    yield Case("workdir.first", f"--workdir, {what}", job, [rsync], prepare=prepare, is_once=True)
    yield Case("workdir.again", f"--workdir, {what}, again", job, [rsync], prepare=prepare, warms_up=True)
    yield Case("workdir.edit", f"--workdir, {what}, after an edit", job, [rsync], prepare=prepare, warms_up=True,
               renew=f"echo >>project/{checksum.split()[1]}")
    xargs = f"seq {count} | {XARGS} -n1 bash -c true"
    for name, flags in [("shards", ""), ("copies", "--copy-files")]:
        yield Case(f"workdir.{name}", f"{count} shards with {what} {flags}".strip(), f"coterie scatter --workdir project {flags} --index {count} --leaf true",
                   [Peer("rsync and xargs", f"rsync -a project/ mirror; {xargs}")], prepare=prepare, warms_up=True)
    setup = f"mkdir env; cd env; seq {count * 6} | split -l1 -a4"
    job = f"coterie scatter --setup '{setup}' --index {count} --leaf true"
    yield Case("workdir.setup", f"{count} shards, a setup makes {count * 6} files", job, [Peer("xargs", f"({setup}); {xargs}")], reset="rm -rf env")
    yield Case("workdir.cached-setup", "the same with --cache-setup, again", job + " --cache-setup", [Peer("xargs", xargs)], warms_up=True)


def cases(desk: Desk) -> Iterator[Case]:
    desk.up()
    yield from cache(desk)
    yield from projects(desk)
