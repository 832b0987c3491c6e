"""A node that is too old is refused when the client connects."""

import contextlib
import json
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

import coterie
from coterie._connection._release import OLDEST


@contextlib.contextmanager
def node(*versions: str) -> Iterator[tuple[str, list[str]]]:
    """Answers as the first of members with these versions. Yields its URL, and the paths that were requested."""

    class Node(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            requested.append(self.path)
            members = [
                {"address": f"127.0.0.{number}:7630", "httpPort": server.server_port, "state": "alive", "version": version}
                for number, version in enumerate(versions, 1)
            ]
            self.send_response(200)
            self.end_headers()
            self.wfile.write(json.dumps({"members": members} if self.path == "/v1/members" else {"version": versions[0]}).encode())

    requested: list[str] = []
    with ThreadingHTTPServer(("127.0.0.1", 0), Node) as server:
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}", requested
        finally:
            server.shutdown()


def test_the_previous_release_is_the_oldest() -> None:
    major, minor, _ = map(int, coterie.__version__.split("."))
    assert (major, minor - 1, 0) == OLDEST


def test_the_check_needs_no_request_of_its_own() -> None:
    with node("0.7.0", "0.8.0", "0.10.1", "1.0.0") as (url, requested), coterie.connect(url, token="token"):
        assert requested == ["/v1/members"]


@pytest.mark.parametrize("others", [[], ["0.7.0"]])
def test_an_old_node_is_refused_with_the_remedy(others: list[str]) -> None:
    with node("0.6.0", *others) as (url, _), pytest.raises(coterie.CoterieError, match=r"runs Coterie 0\.6\.0.*upgrade the cluster"):
        coterie.connect(url, token="token")


def test_another_old_member_is_only_avoided() -> None:
    with node("0.8.0", "0.6.0", "0.7.0") as (url, _), coterie.connect(url, token="token") as cluster:
        assert cluster._transport._shared.urls == [url, url.replace("127.0.0.1", "127.0.0.3")]
