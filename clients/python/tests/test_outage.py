"""A request that waits for the cluster says why."""

import json
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
from clusters import TIMEOUT

import coterie
from coterie._connection import _transport


def test_a_wait_for_a_leader_is_logged_once(caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch) -> None:
    refusals = [{"error": {"code": "noLeader", "message": "the cluster has no leader", "hint": "start a voter"}}] * 3

    class Node(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            is_refused = refusals and self.path != "/v1/members"
            body = json.dumps(refusals.pop() if is_refused else {"members": []}).encode()
            self.send_response(503 if is_refused else 200)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

    monkeypatch.setattr(_transport, "_QUIET_SECONDS", 0)
    with ThreadingHTTPServer(("127.0.0.1", 0), Node) as server:
        threading.Thread(target=server.serve_forever).start()
        try:
            with coterie.connect(f"http://127.0.0.1:{server.server_port}", token="token") as cluster:
                cluster._transport.call("GET", "/v1/gathers", timeout=TIMEOUT)
        finally:
            server.shutdown()
    (message,) = caplog.messages
    assert "the cluster has no leader" in message and "start a voter" in message
