"""The sidecar, the adapter and the ambassadors as plain processes, without a cluster."""

import json
import shlex
import socket
import time
from collections.abc import Iterator

from bench.wide.case import Case, Peer
from bench.wide.desk import Desk
from bench.wide.inputs import HEADER, table_rows
from cluster import TIMEOUT, Failure

SYSLOG_PORT, OUR_REDIS, THEIR_REDIS = 5170, 7101, 7102
RSYSLOG = """\
global(workDirectory="{top}/spool") module(load="imfile") input(type="imfile" file="{top}/app.log" tag="app")
action(type="omfwd" target="127.0.0.1" port="{port}" protocol="tcp" template="RSYSLOG_SyslogProtocol23Format")
"""
CSV_TO_JSON = "import csv, json, sys; sys.stdout.writelines(json.dumps(row) + '\\n' for row in csv.DictReader(sys.stdin))"


def shipped(desk: Desk, command: str, count: int) -> str:
    """Runs a log shipper until this many lines have arrived."""
    lines = 0
    with socket.create_server(("127.0.0.1", SYSLOG_PORT)) as listener, desk.running(command):
        listener.settimeout(TIMEOUT)
        while lines < count:
            with listener.accept()[0] as link:
                link.settimeout(TIMEOUT)
                while lines < count and (data := link.recv(1 << 20)):
                    lines += data.count(b"\n")
    return str(lines)


def adapted(desk: Desk, flags: str, last: str) -> None:
    """Runs the adapter until a file in `got` ends with the record that has this text."""
    def is_whole() -> bool:
        for path in desk.directory.glob("got/[!.]*"):
            with path.open("rb") as file:
                file.seek(max(0, path.stat().st_size - 200))
                return last.encode() in (end := file.read()) and end.endswith(b"\n")
        return False

    deadline = time.monotonic() + TIMEOUT
    with desk.running(f"coterie adapter --out got {flags}"):
        # `until` looks too seldom for a small input.
        while not is_whole():
            if time.monotonic() > deadline:
                raise Failure(f"the adapter did not finish: {flags}")
            time.sleep(0.005)


def cases(desk: Desk) -> Iterator[Case]:
    desk.without_cluster()
    count, top = desk.pick(5000, 500_000), desk.directory
    rows = [line.split(",") for line in table_rows(count).splitlines()]
    (top / "app.log").write_text("".join(" ".join(row) + " served in good time\n" for row in rows))
    (top / "rows.json").write_text("".join(json.dumps(dict(zip(HEADER.strip().split(","), row, strict=True))) + "\n" for row in rows))
    (top / "rows.csv").write_text(HEADER + table_rows(count))
    (top / "rsyslog.conf").write_text(RSYSLOG.format(top=top, port=SYSLOG_PORT))
    yield Case("sidecar.tcp", f"sidecar logs, {count} lines",
               lambda: shipped(desk, f"coterie sidecar logs --file {top}/app.log --to tcp://127.0.0.1:{SYSLOG_PORT} --spool spool", count),
               [Peer("rsyslog", lambda: shipped(desk, f"rsyslogd -n -f {top}/rsyslog.conf -i {top}/spool/pid", count))], reset="rm -rf spool; mkdir spool")

    def adapter(name: str, what: str, flags: str, peer: str, line: str) -> Case:
        return Case(f"adapter.{name}", f"{what}, {count} records", lambda: adapted(desk, flags, rows[-1][3]), [Peer(peer, f"mkdir got; {line} >got/all")],
                    reset="rm -rf got", result="cat got/* | grep -o '/item/[0-9]*' | cksum")

    yield adapter("json", "JSON to CSV", "--watch rows.json --from json --to csv", "jq", "jq -r '[.id, .day, .user, .item, .score] | @csv' rows.json")
    yield adapter("csv", "CSV to JSON", "--watch rows.csv --from csv --to json", "Python", f"python3 -c {shlex.quote(CSV_TO_JSON)} <rows.csv")
    yield adapter("filter", "--filter cat", "--watch app.log --filter cat", "cat | cat", "cat app.log | cat")

    for meter, port in [(desk.ours, OUR_REDIS), (desk.theirs, THEIR_REDIS)]:
        desk.serve(meter, f"redis-server --bind 127.0.0.1 --port {port} --save ''", port)
    desk.serve(desk.ours, f"coterie ambassador redis --listen 127.0.0.1:7103 --master 127.0.0.1:{OUR_REDIS}", 7103)
    desk.serve(desk.ours, f"coterie ambassador tcp --listen 127.0.0.1:7104 --to 127.0.0.1:{OUR_REDIS}", 7104)
    count = desk.pick(2000, 50_000)
    for name, port, what, flags in [("redis", 7103, f"{count * 2} requests of 25 clients", f"-c 25 -n {count}"),
                                    ("tcp", 7104, f"{count * 2} requests of 25 clients", f"-c 25 -n {count}"),
                                    ("large", 7103, f"{count // 50} values of 1 MB", f"-c 2 -n {count // 100} -d 1000000")]:
        ours, theirs = (f"redis-benchmark -p {number} -t set,get {flags} >&2; redis-cli -p {number} strlen key:__rand_int__" for number in (port, THEIR_REDIS))
        yield Case(f"ambassador.{name}", f"ambassador, {what}", ours, [Peer("Redis", theirs)])
