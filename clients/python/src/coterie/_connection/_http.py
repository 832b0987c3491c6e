"""HTTP/1.1 over connections that are kept for further requests. A general client would double the time of a small call."""

from __future__ import annotations

import contextlib
import errno
import functools
import http.client
import io
import socket
import ssl
import time
import zlib
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, cast
from urllib.parse import quote, urlsplit

from .._errors import CoterieError
from ._dial import CONNECT_SECONDS, dial
from ._discovery import is_safe_url
from ._pod_console import connect_in_pod, is_pod
from ._sender import RECEIVED, Sender
from ._ssh import SSH
from ._ssh_address import is_ssh
from ._tunnel import tunnel
from ._wait_limit import Unreached
from ._watch import STEP_SECONDS, Traffic, Watch

_IDLE_SECONDS = 30.0
_BLOCK_BYTES = 256 << 10
_SAMPLE_BYTES = 16 << 10
_UNREACHABLE = {errno.ENETDOWN, errno.ENETUNREACH, errno.EHOSTDOWN, errno.EHOSTUNREACH, errno.EADDRNOTAVAIL}


@contextlib.contextmanager
def _network(url: str) -> Iterator[None]:
    """Tells failures of the connection from those of the caller's files, which are an `OSError` too."""
    try:
        yield
    except (OSError, http.client.HTTPException, zlib.error) as error:
        is_silence = isinstance(error, TimeoutError | socket.gaierror) or getattr(error, "errno", None) in _UNREACHABLE
        raise (Unreached if is_silence else CoterieError)("noCluster", f"{url}: {str(error) or type(error).__name__}") from None


def _gunzipped(chunks: Iterable[bytes]) -> Iterator[bytes]:
    """Expands a block at a time, because a chunk can hold a thousand times its size."""
    decoder = zlib.decompressobj(16 + zlib.MAX_WBITS)
    for chunk in chunks:
        block = decoder.decompress(chunk, _BLOCK_BYTES)
        while block:
            yield block
            block = decoder.decompress(decoder.unconsumed_tail, _BLOCK_BYTES)
    if not decoder.eof or decoder.unused_data:
        raise zlib.error("the compressed body was cut or damaged")


def is_compressible(data: bytes) -> bool:
    sample = data[max(0, len(data) - _SAMPLE_BYTES) // 2 :][:_SAMPLE_BYTES]
    return len(zlib.compress(sample, 1)) < 0.9 * len(sample)


def is_remote(url: str) -> bool:
    """Tokens leave a machine only over HTTPS, and HTTPS on loopback usually leads into a tunnel."""
    return url.startswith("https:") or is_ssh(url)


@functools.lru_cache(maxsize=16)
def _trusting(authority: str) -> ssl.SSLContext:
    """Only a cluster's nodes can sign with its own authority, so their names need no check."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.load_verify_locations(cadata=authority)
    return context


class _Reader(io.RawIOBase):
    """Stands for the socket of a `Response`, of which `start` has been read already."""

    def __init__(self, connection: socket.socket, start: bytes, timeout: float, watch: Watch) -> None:
        self._connection, self._start, self._timeout, self._watch = connection, io.BytesIO(start), timeout, watch

    def makefile(self, mode: str) -> io.BufferedReader:
        return io.BufferedReader(self)

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        if size := self._start.readinto(buffer) or self._watch.call(self._connection, self._timeout, self._connection.recv_into, buffer):
            self._watch.received_at = time.monotonic()
            self._watch.count(size)
        return size


class Response(http.client.HTTPResponse):
    is_complete = False

    def chunks(self) -> Iterator[bytes]:
        """Yields the body as it arrives. Raises if it is cut."""
        with _network(self.url):
            chunks = iter(lambda: self.read1(_BLOCK_BYTES), b"")
            yield from _gunzipped(chunks) if self.headers.get("Content-Encoding") == "gzip" else chunks
            if self.length:
                raise http.client.IncompleteRead(b"", self.length)
        self.is_complete = True

    def body(self) -> bytes:
        return b"".join(self.chunks())


def _is_usable(connection: socket.socket) -> bool:
    """An idle connection has something to read only if the node has closed it."""
    connection.setblocking(False)
    try:
        connection.recv(1)
    except OSError as error:
        return isinstance(error, BlockingIOError | ssl.SSLWantReadError)
    return False


class Connections:
    """Safe across threads, but not across a fork. It ignores proxy variables, because a proxy would see the token of a plain request."""

    def __init__(self, tls: ssl.SSLContext, ssh: SSH | None = None, has_given_ca: bool = False) -> None:
        """Unless it `has_given_ca`, `tls` is not for `ssh://` addresses, whose hosts tell the cluster's authority."""
        self._tls, self._has_given_ca = tls, has_given_ca
        self._ssh = ssh
        self._traffic: dict[str, Traffic] = {}
        #: By URL, the idle connections and when they expire.
        self._idle: dict[str, list[tuple[socket.socket, float]]] = {}
        self._is_closed = False

    def close(self) -> None:
        """A connection that is in use is closed at the end of its request."""
        self._is_closed = True
        self.close_idle()

    def close_idle(self) -> None:
        for idle in list(self._idle.values()):
            with contextlib.suppress(IndexError):
                while True:
                    idle.pop()[0].close()

    def _connect(self, url: str, timeout: float, watch: Watch) -> socket.socket:
        with contextlib.suppress(IndexError):
            while True:
                connection, expiry = self._idle.setdefault(url, []).pop()
                if time.monotonic() < expiry and _is_usable(connection):
                    return connection
                connection.close()
        parts, tls = urlsplit(url), self._tls
        with _network(url), contextlib.ExitStack() as cleanup:
            if is_pod(url):
                return connect_in_pod(url)
            if is_ssh(url):
                connection, console, login = tunnel(url).open(watch)
                cleanup.enter_context(connection)
                # A console on its host's loopback serves plain HTTP.
                parts = urlsplit(f"{'http' if is_safe_url(f'http://{console}') else 'https'}://{console}")
                tls = tls if self._has_given_ca or parts.scheme == "http" else _trusting(login.authority)
            else:
                connection = cleanup.enter_context(dial(self._ssh, parts, timeout, watch))
                # A node that has answered before, or is behind the relay that other programs share, is more likely crowded than frozen.
                if not watch.traffic.has_answered and connection.family in (socket.AF_INET, socket.AF_INET6):
                    timeout = min(timeout, CONNECT_SECONDS)
            if parts.scheme == "https":
                connection = secured = tls.wrap_socket(connection, server_hostname=parts.hostname, do_handshake_on_connect=False)
                watch.call(cleanup.enter_context(secured), timeout, secured.do_handshake)
                watch.received_at = time.monotonic()
            cleanup.pop_all()
            return connection

    @contextlib.contextmanager
    def request(
        self,
        url: str,
        method: str,
        target: str,
        headers: Mapping[str, str],
        body: bytes | Iterable[bytes],
        timeout: float,
        watch: Watch | None = None,
    ) -> Iterator[Response]:
        """`url` is the node's, and `target` the encoded path and query.

        Raises `noCluster` if the connection fails, or for `timeout` seconds neither moves bytes nor has any confirmed.
        """
        watch = watch or Watch()
        watch.traffic = self._traffic.setdefault(url, watch.traffic)
        connection, response = self._connect(url, timeout, watch), None
        sender = Sender(connection, timeout, watch)
        try:
            watch.is_connected = True
            connection.settimeout(STEP_SECONDS)
            for data in _message(url, method, target, headers, sender.counting(body)):
                with _network(url):
                    if not (is_sent := sender.send(data)):
                        break
            with _network(url):
                start = sender.await_answer()
                sender.close()
                response = Response(cast(socket.socket, _Reader(connection, start, timeout, watch)))
                response.url = url
                response.begin()
            watch.traffic.has_answered, watch.traffic.window.applies = True, RECEIVED in response.headers
            yield response
        finally:
            sender.close()
            watch.is_connected = False
            if response:
                response.close()
            if response and response.is_complete and is_sent and not response.will_close and not self._is_closed:
                self._idle[url].append((connection, time.monotonic() + _IDLE_SECONDS))
            else:
                connection.close()


def _message(url: str, method: str, target: str, headers: Mapping[str, str], body: bytes | Iterable[bytes]) -> Iterator[bytes]:
    """A body that is not `bytes` and has no `Content-Length` among the headers is sent in chunks."""
    for name, value in headers.items():
        if "\n" in value or "\r" in value:
            raise CoterieError("badInput", f"the value of the header {name} has a line break; check the token")
    parts = urlsplit("//localhost" if is_ssh(url) or is_pod(url) else url)
    head = f"{method} {quote(parts.path, safe='/%')}{target} HTTP/1.1\r\nHost: {parts.netloc.rpartition('@')[2]}\r\n"
    head += f"Connection: keep-alive, {RECEIVED}\r\n" + "".join([f"{name}: {value}\r\n" for name, value in headers.items()])
    if isinstance(body, bytes):
        yield f"{head}Content-Length: {len(body)}\r\n\r\n".encode() + body
    elif "Content-Length" in headers:
        yield f"{head}\r\n".encode()
        yield from body
    else:
        yield f"{head}Transfer-Encoding: chunked\r\n\r\n".encode()
        yield from (b"%x\r\n%b\r\n" % (len(chunk), chunk) for chunk in body if chunk)
        yield b"0\r\n\r\n"
