"""No client of a standing service, and no job of a stream worker, gets the answer to another request."""

import shlex
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from cluster import Client, until, workspace
from standing_pair import standing_service

NOBODY = ["setpriv", "--reuid=65534", "--regid=65534", "--clear-groups"]
UNCHECKED = "a stray line could pass for an answer"
#: Writes a stray line for the request "stray", and its answer after a pause.
HANDLER = """
import os, queue, select, sys, threading, time
def handle(line):
    if "stray" in line:
        print("a message"); time.sleep(0.05)
    sys.stdout.write("for " + line)
def start(target, *arguments): threading.Thread(target=target, args=arguments, daemon=True).start()
"""
LOOP = "for line in sys.stdin: handle(line)"
SHELL = 'while read -r l; do [ "$l" != stray ] || { echo a message; sleep 0.1; }; echo "for $l"; done'
POLLING = """
os.set_blocking(0, False)
while True:
    try: handle(os.read(0, 99).decode() or sys.exit())
    except BlockingIOError: time.sleep(0.01)
"""


def python(*lines):
    return "exec python3 -S -u -c " + shlex.quote("\n".join([HANDLER, *lines]))


PROGRAMS = {
    "shell": SHELL,
    "pipeline": f"cat | {SHELL} | sed -u s/^//",
    "one write": "sed -u 's/^stray/a message\\nfor &/; t; s/^/for /'",
    "python": python(LOOP),
    "idle threads": python("for _ in range(8): start(threading.Event().wait)", LOOP),
    "sleeping thread": python("start(time.sleep, 9999)", LOOP),
    "polling thread": python("start(select.select, [os.pipe()[0]], [], [], 9999)", LOOP),
    "reading thread": python("q = queue.SimpleQueue()", "start(lambda: [*map(q.put, sys.stdin)])", "while True: handle(q.get())"),
    "thread for each": python("for line in sys.stdin: start(handle, line)"),
    "event loop": python("import asyncio", "loop = asyncio.new_event_loop()",
                         "def read(line): loop.call_later(0.05 if 'stray' in line and not print('a message') else 0, sys.stdout.write, 'for ' + line)",
                         "loop.add_reader(0, lambda: read(os.read(0, 99).decode()))", "loop.run_forever()"),
}


@pytest.fixture
def client(programs):
    with workspace() as directory:
        yield Client(programs, directory)


def answers(service, request):
    """Waits until the service is up, and expects the request's own answer."""
    status, body = until("the service answers", lambda: (answer := service.ask(request))[0] == 200 and answer)
    assert (status, body) == (200, f"for {request}\n")


def fails_for_surplus(service, request):
    status, body = service.ask(request)
    assert status == 503 and "answers no request" in body, body
    return body


@pytest.mark.parametrize("name", PROGRAMS)
def test_a_stray_line_fails_only_its_own_request(client, name):
    with standing_service(client, PROGRAMS[name]) as service:
        for _ in range(2):
            answers(service, "first")
            assert [service.ask(str(number)) for number in range(80)] == [(200, f"for {number}\n") for number in range(80)]
            fails_for_surplus(service, "stray")
        # An event loop could also be waiting for one of its sockets.
        assert (UNCHECKED in service.log.read_text()) == (name == "event loop")


def test_without_root(client):
    with standing_service(Client(client.programs, client.directory, prefix=NOBODY), PROGRAMS["idle threads"]) as service:
        answers(service, "first")
        fails_for_surplus(service, "stray")
        answers(service, "next")


def test_waiting_clients_get_their_own_answers_and_read_no_other(client):
    late = """
for line in sys.stdin:
    if "ann" in line: start(lambda: time.sleep(0.45) or print("cache refreshed"))
    time.sleep(0.3); handle(line)
"""
    names = ["ann", "bob", "cyd", "dee", "eve"]
    with standing_service(client, python(late)) as service, ThreadPoolExecutor(len(names)) as pool:
        answers(service, "first")
        results = dict(zip(names, pool.map(service.ask, names), strict=True))
        assert all(body == f"for {name}\n" if status == 200 else not any(other in body for other in names) for name, (status, body) in results.items())
        assert sum(status == 200 for status, _ in results.values()) >= len(names) - 1
        until("the log quotes the line", lambda: 'answers no request: "' in service.log.read_text())


def test_a_line_after_the_answer_and_a_pause(client):
    with standing_service(client, 'while read -r l; do echo "for $l"; [ "$l" != stray ] || { sleep 0.2; echo late; }; done') as service:
        answers(service, "first")
        fails_for_surplus(service, "stray")
        answers(service, "next")


def test_a_banner_is_never_an_answer(client):
    with standing_service(client, 'read -r l; echo Loading; sleep 0.2; echo "for $l"; cat') as service:
        until("the request fails for the banner", lambda: (answer := service.ask("first"))[0] == 200 and pytest.fail(answer[1])
              or "answers no request" in answer[1])


def test_an_answer_is_not_held_past_its_deadline_but_the_next_request_waits(client):
    gate = client.directory / "gate"
    busy = f'while read -r l; do echo "for $l"; [ "$l" != busy ] || {{ until [ -e {gate} ]; do sleep 0.05; done; echo late; }}; done'
    with standing_service(client, busy) as service:
        answers(service, "first")
        assert service.ask("busy", "?deadline=2s") == (200, "for busy\n")
        with ThreadPoolExecutor(1) as pool:
            waiting = pool.submit(service.ask, "next")
            time.sleep(0.2)
            gate.touch()
            assert waiting.result() == (200, "for next\n")


def test_a_program_that_is_never_seen_waiting_still_serves(client):
    with standing_service(client, python(POLLING)) as service:
        until("the service answers", lambda: service.ask("first", "?deadline=2s") == (200, "for first\n"))
        assert [service.ask(str(number)) for number in range(20)] == [(200, f"for {number}\n") for number in range(20)]
        assert service.log.read_text().count(UNCHECKED) == 1


@pytest.mark.parametrize("name", ["shell", "idle threads", "reading thread"])
def test_a_worker_stores_no_shifted_result(new_cluster, name):
    with new_cluster(1) as cluster:
        client = cluster.client()
        client.run("queue", "set", "q", "max-attempts=2")
        ids = [client.run("queue", "put", "q", "--keep-result", stdin=body).strip() for body in ["ann", "stray", "bob", "cyd"]]
        worker = client.attempt("work", "q", "--until-empty", "--stream", "lines", "--", PROGRAMS[name])
        assert worker.returncode == 0 and f"item {ids[1]}: the command broke the stream protocol" in worker.stderr, worker.stderr
        assert [client.attempt("queue", "result", job).stdout for job in ids] == ["for ann\n", "", "for bob\n", "for cyd\n"]


@pytest.mark.parametrize("command", [python(POLLING), 'while read -r l; do echo "for $l"; sleep 600; done'], ids=["polling", "busy"])
def test_a_worker_holds_no_answer_past_the_time_limit(new_cluster, command):
    with new_cluster(1) as cluster:
        client = cluster.client()
        job = client.run("queue", "put", "q", "--keep-result", stdin="ann").strip()
        client.run("work", "q", "--until-empty", "--stream", "lines", "--time-limit", "3s", "--", command)
        assert client.run("queue", "result", job) == "for ann\n"


@pytest.mark.long
def test_a_worker_ends_a_program_that_does_not_come_back_to_prove_its_answer(new_cluster):
    commands = {"polling": python(POLLING), "slow": 'while read -r l; do echo a message; sleep 35; echo "for $l"; done'}
    with new_cluster(1) as cluster:
        client = cluster.client()
        jobs = {name: client.run("queue", "put", name, "--keep-result", stdin="ann").strip() for name in commands}
        with client.running("polling", "work", "polling", "--stream", "lines", "--", commands["polling"]), \
                client.running("slow", "work", "slow", "--stream", "lines", "--", commands["slow"]):
            until("the surplus line is noticed", lambda: "answers no request" in (cluster.directory / "slow.log").read_text(), 120)
            assert until("the sound answer is stored", lambda: client.attempt("queue", "result", jobs["polling"]).stdout) == "for ann\n"
            assert client.attempt("queue", "result", jobs["slow"]).stdout == ""
            client.run("queue", "cancel", jobs["slow"])
