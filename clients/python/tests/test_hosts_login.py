"""A login of `up --hosts` is renewed, and the starter of its relay tells a lost network from a stopped cluster."""

import json
import os
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest
from clusters import TIMEOUT, until
from links import HostsLogin

import coterie
from coterie._connection import _transport

RENEW = "ssh-relay lab --renew --json"


@pytest.fixture
def node(tmp_path: Path) -> Iterator[ThreadingHTTPServer]:
    """Refuses the token while the file `expired` exists."""

    class Node(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            status = 401 if (tmp_path / "expired").exists() else 403 if "/foreign/" in self.path else 200
            refusal = {"error": {"code": "notAllowed", "message": "refused"}}
            body = (
                json.dumps(
                    {"members": [], "id": self.path.rpartition("/")[2], "state": "succeeded", "end": True} if status == 200 else refusal
                ).encode()
                + b"\n"
            )
            self.send_response(200 if "/logs" in self.path else status)
            self.end_headers()
            self.wfile.write(body)

    with ThreadingHTTPServer(("127.0.0.1", 0), Node) as server:
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        yield server
        server.shutdown()


@pytest.fixture
def login(node: ThreadingHTTPServer, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> HostsLogin:
    login = HostsLogin(tmp_path, f"http://127.0.0.1:{node.server_port}", "token")
    monkeypatch.setattr(os, "environ", login.environment)
    return login


@pytest.fixture
def job(login: HostsLogin) -> Iterator[coterie.Job]:
    """A job whose login has just expired."""
    with coterie.connect("lab") as cluster:
        job = cluster.job("job")
        (login.directory / "expired").touch()
        yield job


def test_threads_share_one_renewal_and_wait_for_a_lagging_node(login: HostsLogin, job: coterie.Job) -> None:
    with ThreadPoolExecutor(4) as threads:
        futures = [threads.submit(job.status) for _ in range(4)]
        until(lambda: login.runs)
        (login.directory / "expired").unlink()
        assert all(future.result(TIMEOUT) for future in futures)
    assert login.runs == [RENEW]


def test_a_refusal_within_a_stream_renews(login: HostsLogin, job: coterie.Job) -> None:
    login.set_script("rm expired")
    assert (list(job.logs()), login.runs) == ([], [RENEW])


@pytest.mark.parametrize("fails", [True, False])
def test_a_useless_renewal_is_not_repeated(fails: bool, login: HostsLogin, job: coterie.Job, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(_transport, "_RENEWAL_LAG_SECONDS", 0)
    if fails:
        login.fail_with("conflict")
    for _ in range(2):
        with pytest.raises(coterie.CoterieError, match="ssh says conflict" if fails else "up --detach --name lab") as caught:
            job.wait()
        assert (caught.value.code, login.runs) == ("notAllowed", [RENEW])


def test_a_missing_right_and_a_given_token_renew_nothing(login: HostsLogin) -> None:
    with coterie.connect("lab") as cluster, pytest.raises(coterie.CoterieError, match="refused"):
        cluster.job("foreign")
    (login.directory / "expired").touch()
    with pytest.raises(coterie.CoterieError, match="refused"):
        coterie.connect("lab", token="mine")
    assert not login.runs


def test_a_renewal_waits_for_the_network(login: HostsLogin, job: coterie.Job, caplog: pytest.LogCaptureFixture) -> None:
    job._transport.timeout = 0
    login.fail_with("unavailable")
    with ThreadPoolExecutor() as threads:
        future = threads.submit(job.wait, TIMEOUT)
        until(lambda: len(login.runs) > 2 or future.done())
        login.set_script("rm expired")
        assert future.result()
    assert caplog.messages == ["coterie: waiting up to an hour for the network: no node of the login lab answers: ssh says unavailable"]


@pytest.mark.parametrize("code", ["noCluster", "notAllowed"])
def test_only_work_waits_and_only_while_no_host_is_reached(
    code: str, node: ThreadingHTTPServer, login: HostsLogin, job: coterie.Job
) -> None:
    node.shutdown()
    node.server_close()
    login.fail_with("unavailable")
    cluster, job._transport.timeout = coterie.Cluster(job._transport), 0
    for request in lambda: coterie.connect("lab"), job.status, cluster.queue("queue").reserve, cluster.lock("lock").__enter__:
        with pytest.raises(coterie.CoterieError, match="ssh says unavailable"):
            request()
    with ThreadPoolExecutor() as threads:
        count, future = len(login.runs), threads.submit(job.result, TIMEOUT)
        until(lambda: len(login.runs) > count + 2 or future.done())
        login.fail_with(code)
        with pytest.raises(coterie.CoterieError, match=f"ssh says {code} .run: coterie up --detach --name lab"):
            future.result()


@pytest.mark.long
def test_timeouts_hold_while_the_relay_starts(node: ThreadingHTTPServer, login: HostsLogin, job: coterie.Job) -> None:
    node.shutdown()
    node.server_close()
    login.set_script("while [ -e expired ]; do sleep 0.1; done")
    began = time.monotonic()
    try:
        for wait in job.wait, job.values:
            with pytest.raises(TimeoutError):
                wait(1)
        assert len(login.runs) == 1
        with pytest.raises(coterie.CoterieError, match="timeout=1"):
            coterie.connect("lab", timeout=1)
        assert time.monotonic() - began < 12
    finally:
        (login.directory / "expired").unlink()
