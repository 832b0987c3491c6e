"""The same jobs through a manifest, HTTP and the Swift client, beside the command line. Also standing services."""

import functools
import json
import shlex
from collections.abc import Iterator

from bench.wide.case import Case, Peer
from bench.wide.desk import XARGS, Desk
from bench.wide.inputs import write_table, write_tree
from cluster import note

#: That of the first node of `coterie up`.
API = "http://127.0.0.1:7631/v1"
#: The Swift client's program from the differential test. `scripts/build-release --tests` builds it.
DRIVER = "differential-driver"


def command_line(line: str) -> list[Peer]:
    return [Peer("the command line", line, shares_meter=True)]


def manifest(name: str, **spec: object) -> str:
    """A command that applies a ScatterGather. The shell expands its name."""
    document = json.dumps({"apiVersion": "coterie.internal/v1alpha1", "kind": "ScatterGather", "metadata": {"name": "NAME"}, "spec": spec})
    return f"sed s/NAME/{name}/ <<<{shlex.quote(document)} | coterie apply --wait -f - >&2"


def cases(desk: Desk) -> Iterator[Case]:
    desk.up()
    count, size = desk.pick(1, 2000), desk.pick(5, 200)
    # Each side gets new input, or the second would find it stored. So they can only agree on whether it came back whole.
    table, same = functools.partial(write_table, desk.directory / "table", size), " | cmp - table"
    files, copy = desk.pick(100, 1000), 'cp "$1" "$COTERIE_OUT/$1"'
    small = functools.partial(write_tree, desk.directory / "small", files)
    shards = command_line(f"coterie scatter --index {count} --leaf 'echo 1'")
    bulk = command_line("coterie scatter --bytes 4MiB --input table --leaf cat" + same)
    returned, compare = command_line(f"coterie scatter --files 'small/*/*' --out got --leaf '{copy}'"), "diff -r small got/small; rm -r got"

    yield Case("manifest.shards", f"a ScatterGather of {count} shards", manifest("m$$", index=count, leaf="echo 1") + "; coterie gather result m$$", shards)

    desk.run("coterie credential create --role operator --file api.key")
    curl = f'curl -sSf -H "Authorization: Bearer $(<api.key)" {API}'

    def post(**options: object) -> str:
        return f"""{curl}/gathers -d '{{"name":"h'$$'",'{shlex.quote(json.dumps(options)[1:])} >&2"""

    yield Case("http.shards", f"{count} shards over HTTP", f"{post(index=count, leaf='echo 1')}; {curl}/gathers/h$$/output", shards)
    yield Case("http.bulk", f"{size} MB through cat over HTTP",
               f"{post(leaf='cat', open=True, bytes=4 << 20)}; {curl}/gathers/h$$/input -T table >&2; {curl}/gathers/h$$/output{same}", bulk, reset=table)
    jobs = json.dumps({"jobs": [{"body": "x"}] * min(count, 1000)})
    yield Case("http.put", f"{min(count, 1000)} queue jobs over HTTP", f"{curl}/queues/web/jobs -d '{jobs}' | jq '.jobs | length'",
               command_line(f"seq {min(count, 1000)} | coterie queue put web --lines --json | jq '.ids | length'"))

    if (desk.programs / DRIVER).exists():
        submit = f"{DRIVER} submit s$$ name=s$$"
        yield Case("swift.shards", f"{count} shards from Swift", f"{submit} sharder=index count={count} 'leaf=echo 1'; {DRIVER} output s$$", shards)
        yield Case("swift.bulk", f"{size} MB through cat from Swift",
                   f"{submit} sharder=bytes count={4 << 20} path=table leaf=cat; {DRIVER} output s$${same}", bulk, reset=table)
        yield Case("swift.files", f"{files} files there and back from Swift",
                   f"{submit} sharder=files $(printf 'item=%s ' small/*/*) 'leaf={copy}'; {DRIVER} files s$$ out=got", returned, reset=small, result=compare)
    elif desk.wants("swift.shards", "swift.bulk", "swift.files"):
        note(f"swift: skipped, because {desk.programs} has no {DRIVER} (scripts/build-release --tests)")

    count = desk.pick(10, 2000)
    service = manifest("echo", service={"port": 80}, index=1, leaf="cat")
    yield Case("standing.lines", f"--to a standing service, {count} requests", f"seq {count} | coterie scatter --to echo --lines 1",
               [Peer("xargs", f"seq {count} | {XARGS} -n1 echo | sort -n")], prepare=service, warms_up=True)
