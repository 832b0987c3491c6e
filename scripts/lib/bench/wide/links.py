"""Bulk data from a client over ten hosts on equal links, beside GNU parallel with a ControlMaster to each host."""

import concurrent.futures
import contextlib
import functools
import gzip
import itertools
import json
import os
import shlex
import socket
from collections.abc import Iterator
from pathlib import Path

from access_log import write_log
from bench.wide.case import Case, Peer, Probe
from bench.wide.desk import SUM, Desk
from bench.wide.inputs import IMAGE, write_image
from cluster import Failure
from engine_gates.common import LAPTOP, LAPTOP_IP, write_random_lines
from shaped_lab import ShapedLab

HOSTS, FILES = 10, 20
#: Two cores fill these links. A log shrinks to a tenth or less, so its links must be slower for that.
MEGABITS, LOG_MEGABITS = 100, 5
#: The results of gdb's test suite, from Debian's package: 9 MB.
REAL_LOG = Path("/usr/share/doc/gdb/check.log.gz")
BUSIEST = "busiest link"
BARRIER_PORT, BARRIER_SECONDS = 7900, 600
#: Ends when all hosts have come this far. Otherwise the first host to have a file could run all shards.
AWAIT_ALL = f"cat </dev/tcp/{LAPTOP_IP}/{BARRIER_PORT}"


def link_probe(lab: ShapedLab, size: int) -> Probe:
    """The bytes on each link, in each direction, for each byte of input."""
    @contextlib.contextmanager
    def probe() -> Iterator[dict[str, float]]:
        figures: dict[str, float] = {}
        with lab.counting() as moved:
            yield figures
        figures |= {f"{name} {way}": count / size for name, counts in moved.items() for way, count in zip(("in", "out"), counts, strict=True)}
        figures[BUSIEST] = max(figures.values())

    return probe


@contextlib.contextmanager
def barrier(lab: ShapedLab) -> Iterator[None]:
    """Serves AWAIT_ALL once, and fails unless every host took part."""
    def listen() -> socket.socket:
        lab.enter_host(LAPTOP)
        return socket.create_server((LAPTOP_IP, BARRIER_PORT))

    def gather() -> int:
        with contextlib.ExitStack() as waiting:
            return len({waiting.enter_context(listener.accept()[0]).getpeername()[0] for _ in lab.names})

    with concurrent.futures.ThreadPoolExecutor(1) as thread, thread.submit(listen).result() as listener:
        listener.settimeout(BARRIER_SECONDS)
        count = thread.submit(gather)
        try:
            yield
        finally:
            listener.shutdown(socket.SHUT_RDWR)
        if count.result() != len(lab.names):
            raise Failure(f"only {count.result()} of {len(lab.names)} hosts took part")


def repeat_log(source: Path, path: Path, size: int) -> None:
    """Each copy has a tag of its own at the start of its lines, so that no store has seen any part before."""
    content = gzip.decompress(source.read_bytes()) if source.suffix == ".gz" else source.read_bytes()
    lines = content.splitlines(keepends=True)
    with path.open("wb") as log:
        while log.tell() < size:
            tag = os.urandom(2).hex().encode() + b" "
            log.writelines(itertools.takewhile(lambda _: log.tell() < size, (tag + line for line in lines)))


def cases(desk: Desk) -> Iterator[Case]:
    options = desk.options
    lab = desk.start(ShapedLab(desk.programs, HOSTS, megabits=options.megabits or MEGABITS))
    desk.client, top = lab.laptop, lab.directory
    ssh = compressing_ssh = "ssh"
    if not options.no_peers:
        with desk.theirs.counting():
            lab.start_sshd()
            ssh, compressing_ssh = lab.connect_ssh(), lab.connect_ssh(compresses=True)
    desk.run(f"coterie scatter --index {HOSTS} --parallel {HOSTS} --leaf true")
    slots = os.cpu_count() or 1

    def parallel(through: str = ssh, jobs: int = slots) -> str:
        return f"parallel --keep-order --ssh '{through}' --sshlogin {','.join(f'{jobs}/{name}' for name in lab.names)}"

    def piped(leaf: str, size: int, through: str = ssh) -> str:
        # One block for each slot is its best case, since every block starts ssh and Perl.
        return f"{parallel(through)} --pipepart --arg-file input --block {size // (HOSTS * slots) + 1} {shlex.quote(leaf)}"

    def megabytes(small: int, large: int) -> tuple[int, str]:
        count = options.megabytes or desk.pick(small, large)
        return count * 10**6, f"{count} MB at {lab.megabits} Mbit/s"

    size, label = megabytes(30, 200)
    renew, probe = functools.partial(write_random_lines, top / "input", size), link_probe(lab, size)
    yield Case("links.cat", f"cat, {label}", "coterie scatter --input input --leaf cat >output",
               [Peer("parallel", piped("cat", size) + " >output", most=1.15)],
               renew=renew, result="cksum <output; rm output", expected="cksum <input", probe=probe, goals={BUSIEST: 1.2})
    total = f" | {SUM}"
    yield Case("links.wc", f"wc -l, {label}", "coterie scatter --input input --leaf 'wc -l'" + total,
               [Peer("parallel", piped("wc -l", size) + total)], renew=renew, expected="wc -l <input", probe=probe, goals={BUSIEST: 1.2})

    def on_all_hosts(command: str) -> str:
        with barrier(lab):
            return desk.run(command + " | uniq")

    leaf, clear_homes = shlex.quote(f"cksum <input; {AWAIT_ALL}"), "rm -rf homes/*/*"
    # A shard takes all cores of its host. Otherwise a quick host also gets the shard of one that needs over 20 s.
    yield Case("links.file", f"--file for all hosts, {label}",
               lambda: on_all_hosts(f"coterie scatter --file input --index {HOSTS} --parallel {HOSTS} --cpus {slots} --leaf {leaf}"),
               [Peer("parallel --basefile", lambda: on_all_hosts(f"seq {HOSTS} | {parallel(jobs=1)} --basefile input -N0 {leaf}"), most=0.25),
                Peer("one transfer", f"{ssh} h1 'tee input | cksum' <input", most=2)],
               renew=renew, reset=clear_homes, expected="cksum <input", probe=probe)

    yield Case("links.files", f"--files and --out, {FILES} files, {label}",
               """coterie scatter --files 'part-*' --out got --leaf 'cp "$1" "$COTERIE_OUT/$1.out"'""",
               [Peer("parallel --transfer --return", f"mkdir got; cd got; ln ../part-* .; {parallel()} --trc {{}}.out cp {{}} {{}}.out ::: part-*")],
               renew=f"head -c {size} /dev/urandom | split -d -b {size // FILES} - part-", reset=f"rm -rf got; {clear_homes}",
               result="cat got/*.out | cksum", expected="cat part-* | cksum", probe=probe, goals={BUSIEST: 1.2})

    pods = [{"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": {"nodeName": name, "terminationGracePeriodSeconds": 0, "containers": [
        {"name": "app", "image": IMAGE, "command": ["/busybox", "sleep", "9999"]}]}} for name in lab.names]
    (top / "pods.json").write_text("\n---\n".join(map(json.dumps, pods)))
    # The pods are ready only after their nodes have checked the image's digest.
    yield Case("links.image", f"an image for all hosts, {label}",
               "coterie image import image.tar --timeout 20m >&2; coterie apply --wait --timeout 20m -f pods.json >&2",
               [Peer("ssh to each host", f"printf '%s\\n' {' '.join(lab.names)} | xargs -P0 -I{{}} sh -c \"{ssh} {{}} 'cat >image.tar' <image.tar\""),
                Peer("one transfer", f"{ssh} h1 'cat >image.tar' <image.tar", most=2)],
               prepare=lambda: write_image(top, size), reset=clear_homes, is_once=True, probe=probe)

    lab.set_rate(options.megabits or LOG_MEGABITS)
    size, label = megabytes(10, 40)
    for name, what, pattern, write in [
        ("links.grep", "a real log", options.pattern, lambda: repeat_log(options.log, top / "input", size)),
        ("links.grep-access", "a made-up access log", " 500$", lambda: write_log(top / "input", size, int.from_bytes(os.urandom(4)))),
    ]:
        grep = f"grep -a -e {shlex.quote(pattern)} || [ $? = 1 ]"
        yield Case(name, f"grep in {what}, {label}", f"coterie scatter --input input --leaf {shlex.quote(grep)} | cksum",
                   [Peer("parallel, ssh -C", piped(grep, size, compressing_ssh) + " | cksum", most=1.15),
                    Peer("parallel", piped(grep, size) + " | cksum", most=0.33)],
                   renew=write, expected=f"({grep}) <input | cksum", probe=link_probe(lab, size))
