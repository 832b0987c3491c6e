"""One credential cannot take all of a node's HTTP connections."""

import contextlib
import http.client
import json
import resource
import select
import socket
from collections.abc import Iterator
from urllib.parse import urlsplit

import pytest
from clusters import TIMEOUT, LocalCluster, until

import coterie

#: The most connections that a node serves.
LIMIT = 4096


@pytest.fixture
def stack() -> Iterator[contextlib.ExitStack]:
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    with contextlib.ExitStack() as stack:
        stack.callback(resource.setrlimit, resource.RLIMIT_NOFILE, (soft, hard))
        resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
        yield stack


def connect(stack: contextlib.ExitStack, url: str) -> socket.socket:
    return stack.enter_context(socket.create_connection(("127.0.0.1", urlsplit(url).port or 0), TIMEOUT))


def status_of_a_page(url: str) -> int:
    with contextlib.closing(http.client.HTTPConnection(urlsplit(url).netloc, timeout=TIMEOUT)) as node:
        node.request("GET", "/openapi.json")
        return node.getresponse().status


def test_waiting_workers_leave_room_for_others(local: LocalCluster, cluster: coterie.Cluster, stack: contextlib.ExitStack) -> None:
    url, token, body = cluster.url, local.token("operator").strip(), json.dumps({"waitMilliseconds": 600_000})
    head = f"POST /v1/queues/crowd/reserve HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {token}\r\n"
    workers, answered = {}, select.poll()
    for _ in range(LIMIT // 2 + 1):
        worker = connect(stack, url)
        worker.sendall(f"{head}Content-Length: {len(body)}\r\n\r\n{body}".encode())
        workers[worker.fileno()] = worker
        answered.register(worker, select.POLLIN)
    refused = answered.poll(TIMEOUT * 1000)
    assert workers[refused[0][0]].recv(12) == b"HTTP/1.1 503"
    logs = list(local.directory.glob("data/node*/agent.log"))
    until(lambda: any("with 503: this caller's share" in log.read_text() for log in logs))

    assert status_of_a_page(url) == 200
    with coterie.connect(url, token=local.token("runner")) as other:
        assert other.submit("echo served").result(TIMEOUT) == "served\n"
    with coterie.connect(url, token=token) as producer:
        producer.queue("crowd").put("wake", ttr=3600)
    until(lambda: any(workers[number].recv(12, socket.MSG_PEEK) == b"HTTP/1.1 200" for number, _ in answered.poll(0)))


def test_idle_connections_make_way(cluster: coterie.Cluster, stack: contextlib.ExitStack) -> None:
    url = cluster.url
    first, *_ = (connect(stack, url) for _ in range(LIMIT + 10))
    assert status_of_a_page(url) == 200
    assert first.recv(1) == b""
