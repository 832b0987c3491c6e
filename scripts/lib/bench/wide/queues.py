"""Queues and locks through each interface, beside Redis and beanstalkd, both of which sync every write."""

import json
from collections.abc import Iterator

from bench.wide.case import Case, Peer
from bench.wide.desk import Desk
from bench.wide.notebook import Notebook, add_client

REDIS_PORT, BEANSTALKD_PORT = 7100, 11400
BEANSTALK = """
import socket
link = socket.create_connection(("127.0.0.1", port)); link.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1); answers = link.makefile("rb")
def ask(line): link.sendall(line + b"\\r\\n"); return answers.readline().split()
def put(count):
    for _ in range(count): assert ask(b"put 0 0 60 3\\r\\nabc")[0] == b"INSERTED"
def take(count):
    for _ in range(count): number = ask(b"reserve")[1]; answers.readline(); assert ask(b"delete " + number) == [b"DELETED"]
    return count
"""


def await_empty(queue: str) -> str:
    return f"timeout 5 sh -c 'until coterie queue jobs {queue} --json | jq -e .total==0; do sleep 0.1; done'"


def command_line(desk: Desk) -> Iterator[Case]:
    desk.serve(desk.theirs, f"redis-server --bind 127.0.0.1 --port {REDIS_PORT} --save '' --appendonly yes --appendfsync always", REDIS_PORT)
    redis, count = f"redis-cli -p {REDIS_PORT}", desk.pick(1, 100_000)
    yield Case("queue.put", f"queue put --lines, {count}", "coterie queue put many --lines items | wc -l",
               [Peer("redis-cli --pipe", f"{redis} --pipe <pushes | sed -n 's/errors: 0, replies: //p'")],
               prepare=f"seq {count} >items; sed 's/^/RPUSH many /' items >pushes", reset=f"coterie queue purge many || true; {redis} del many")

    count = desk.pick(20, 1000)

    def worker(name: str, what: str, line: str, peer: Peer, jobs: int) -> Case:
        return Case(f"queue.{name}", f"{what}, {jobs} jobs", f"{line} >&2", [peer], renew=f"seq {jobs} | coterie queue put {name} --lines",
                    verify=await_empty(name))

    for name, slots in [("work", 1), ("work4", 4)]:
        yield worker(name, f"work --concurrency {slots}", f"coterie work {name} --until-empty --concurrency {slots} -- true",
                     Peer("xargs", f"seq {count} | xargs -P{slots} -n1 true"), count)
    yield worker("stream", "work --stream", "coterie work stream --until-empty --stream lines -- cat",
                 Peer("scatter --stream-leaf", f"seq {count * 5} | coterie scatter --stream-leaf --leaf cat >&2", most=2, shares_meter=True), count * 5)
    spec = {"queue": "manifest", "workers": 3, "image": "localhost/host", "command": ["true"]}
    (desk.directory / "workers.json").write_text(json.dumps(
        {"apiVersion": "coterie.internal/v1alpha1", "kind": "WorkQueue", "metadata": {"name": "workers"}, "spec": spec}))
    yield Case("queue.manifest", f"a running WorkQueue, {count} jobs",
               f"seq {count - 1} | coterie queue put manifest --lines >&2; echo last | coterie queue put manifest --wait 10m",
               [Peer("xargs", f"seq {count} | xargs -P3 -n1 true")], prepare="coterie apply --wait -f workers.json", verify=await_empty("manifest"))
    desk.run("coterie delete -f workers.json || true")
    if desk.is_small:
        yield Case("lock.elect", "elect NAME -- echo", "coterie elect one -- echo 1", [Peer("flock", "flock lock echo 1")])


def python(desk: Desk) -> Iterator[Case]:
    add_client(desk)
    desk.serve(desk.theirs, f"beanstalkd -l 127.0.0.1 -p {BEANSTALKD_PORT} -b . -f0", BEANSTALKD_PORT)
    data = desk.client.json("clusters")["clusters"][0]["data"]
    port = json.loads((desk.directory / data / "cluster.json").read_text())["ports"][0][2]
    ours = Notebook(desk, desk.ours, f"port = {port}{BEANSTALK}import coterie; cluster = coterie.connect(); queue = cluster.queue('py')")
    theirs, count = Notebook(desk, desk.theirs, f"port = {BEANSTALKD_PORT}{BEANSTALK}"), desk.pick(20, 1000)
    cycles = f"put({count}); out = take({count})"
    beanstalkd = [Peer("beanstalkd", theirs.action(cycles))]
    yield Case("queue.beanstalk", f"beanstalkd's protocol, {count} cycles", ours.action(cycles), beanstalkd)
    yield Case("queue.python", f"Python, {count} cycles",
               ours.action(f"for _ in range({count}): queue.put('abc')\nfor out in range(1, {count} + 1): queue.reserve().done()"), beanstalkd)
    yield Case("queue.python-drain", f"Python's jobs(), {count} jobs", ours.action("for out, job in enumerate(queue.jobs(timeout=0), 1): job.done()"),
               [Peer("beanstalkd", theirs.action(f"out = take({count})"))],
               renew=lambda: (ours.run(f"queue.put_many(['abc'] * {count})"), theirs.run(f"put({count})")))
    yield Case("lock.python", f"Python, {count} locks", ours.action(f"for out in range(1, {count} + 1):\n  with cluster.lock('a'): pass"), beanstalkd)


def cases(desk: Desk) -> Iterator[Case]:
    desk.up()
    yield from command_line(desk)
    yield from python(desk)
