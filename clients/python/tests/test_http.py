"""The client's HTTP connections, against a server of the standard library."""

import contextlib
import gzip
import ssl
import subprocess
import threading
from collections.abc import Iterable, Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest
from clusters import TIMEOUT

import coterie
from coterie._connection._http import Connections


class Echo(BaseHTTPRequestHandler):
    """Answers with the client's port and the body. The path can choose a fault."""

    protocol_version = "HTTP/1.1"

    def do_PUT(self) -> None:
        body = b""
        if self.headers["Transfer-Encoding"]:
            while chunk := self.rfile.read(int(self.rfile.readline(), 16) + 2)[:-2]:
                body += chunk
        elif self.path != "/refuse":
            body = self.rfile.read(int(self.headers["Content-Length"]))
        body = body if self.path == "/gzip" else b"%d %b" % (self.client_address[1], body)
        self.send_response(413 if self.path == "/refuse" else 200)
        self.send_header("Content-Length", str(len(body) + (self.path == "/cut")))
        self.send_header("Content-Encoding", "gzip" if self.path == "/gzip" else "identity")
        self.send_header("Connection", "close" if self.path == "/gzip" else "keep-alive")
        self.end_headers()
        self.wfile.write(body)
        self.close_connection = self.path != "/"


class Server(ThreadingHTTPServer):
    closed: threading.Semaphore

    def close_request(self, request: object) -> None:
        super().close_request(request)  # type: ignore[arg-type]
        self.closed.release()


class Client:
    def __init__(self, server: Server, url: str, tls: ssl.SSLContext) -> None:
        self.server, self.url, self.connections = server, url, Connections(tls)

    def put(self, path: str, body: bytes | Iterable[bytes] = b"") -> tuple[int, bytes, bytes]:
        """The status, the client's port, and the echo."""
        with self.connections.request(self.url, "PUT", path, {}, body, TIMEOUT) as response:
            port, _, echo = response.body().partition(b" ")
            return response.status, port, echo


@pytest.fixture(params=["http", "https"])
def client(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Client]:
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    with Server(("127.0.0.1", 0), Echo) as server:
        server.closed = threading.Semaphore(0)
        if request.param == "https":
            command = "openssl req -x509 -newkey ed25519 -nodes -keyout key -out crt -subj /CN=node -addext subjectAltName=IP:127.0.0.1"
            subprocess.run(command.split(), cwd=tmp_path, check=True, capture_output=True, timeout=TIMEOUT)
            theirs = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            theirs.load_cert_chain(tmp_path / "crt", tmp_path / "key")
            server.socket = theirs.wrap_socket(server.socket, server_side=True)
            tls.load_verify_locations(tmp_path / "crt")
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        client = Client(server, f"{request.param}://127.0.0.1:{server.server_port}", tls)
        try:
            with contextlib.closing(client.connections):
                yield client
        finally:
            server.shutdown()


def test_a_connection_is_reused_until_the_node_closes_it(client: Client) -> None:
    _, port, _ = client.put("/")
    assert client.put("/", bytes(1 << 20)) == (200, port, bytes(1 << 20))
    assert client.put("/close", iter([b"a", b"", b"bc" * 20])) == (200, port, b"a" + b"bc" * 20)
    assert client.server.closed.acquire(timeout=TIMEOUT)
    assert client.put("/")[1] != port


def test_a_line_break_cannot_end_a_header(client: Client) -> None:
    headers = {"Authorization": "Bearer token\r\nOther: header"}
    request = client.connections.request(client.url, "PUT", "/", headers, b"", TIMEOUT)
    with pytest.raises(coterie.CoterieError, match="line break"), request:
        pass


def test_a_cut_answer_is_a_failure_of_the_connection(client: Client) -> None:
    with pytest.raises(coterie.CoterieError, match="1 more expected") as caught:
        client.put("/cut")
    assert caught.value.code == "noCluster"


def test_a_refusal_arrives_although_the_body_was_not_read(client: Client) -> None:
    assert client.put("/refuse", bytes(32 << 20))[0] == 413


def test_an_unreadable_body_is_no_failure_of_the_connection(client: Client, tmp_path: Path) -> None:
    with pytest.raises(FileNotFoundError):
        client.put("/", map(Path.read_bytes, [tmp_path / "missing"]))


@pytest.mark.parametrize("client", ["https"], indirect=True)
def test_the_certificate_must_be_trusted_and_name_the_host(client: Client) -> None:
    with pytest.raises(coterie.CoterieError, match="CERTIFICATE_VERIFY_FAILED"):
        Client(client.server, client.url, ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)).put("/")
    client.url = client.url.replace("127.0.0.1", "localhost")
    with pytest.raises(coterie.CoterieError, match="mismatch"):
        client.put("/")


def test_a_compressed_answer_is_whole_or_an_error(client: Client) -> None:
    packed = gzip.compress(b"port " + bytes(3 << 20))
    assert client.put("/gzip", packed)[2] == bytes(3 << 20)
    for damaged in (packed[:-1], packed[:-8] + bytes(8), packed + b"more"):
        with pytest.raises(coterie.CoterieError):
            client.put("/gzip", damaged)
