"""Sends requests to whichever node answers. Every request is safe to repeat, by its nature or by its idempotency key."""

from __future__ import annotations

import contextlib
import gzip
import json
import os
import secrets
import ssl
import time
from collections.abc import Callable, Iterator, Mapping
from email.message import Message
from typing import Any, TypeVar
from urllib.parse import quote, urlencode

from .._errors import CoterieError, log
from ._discovery import Endpoint, host_of, is_safe_url
from ._http import Connections, Response, is_compressible, is_remote
from ._upload import Body

T = TypeVar("T")

#: A node that is silent for this long, beyond the time that a request asks it to wait, is given up for the next one.
_SILENCE_SECONDS = 10.0
_STORED_BYTES_PER_SECOND = 5e6
_MEMBERS_SECONDS = 60.0
#: With this header a client asks for compressed answers, and a node replies that it takes compressed shards.
_ACCEPTS = "Coterie-Accept-Encoding"
_COMPRESSED_BYTES = 16 << 10
#: All requests of a connection together say at most this often why they wait.
_REMINDER_SECONDS = 30.0
_QUIET_SECONDS = 5.0
_RETRIED_CODES = {"noCluster", "noLeader", "unavailable", "busy", "deadline", "outcomeUnknown"}


def segment(name: str) -> str:
    """A name as one segment of a path."""
    if name in ("", ".", ".."):
        raise ValueError(f"{name!r} is not a valid name")
    return quote(name, safe="")


def milliseconds(seconds: float) -> int:
    return max(0, round(seconds * 1000))


def waits(timeout: float | None, longest: float = 20.0) -> Iterator[float]:
    """Splits a wait into those of single requests, so that a frozen node is noticed."""
    deadline = time.monotonic() + (float("inf") if timeout is None else timeout)
    while True:
        yield min(longest, max(0.0, deadline - time.monotonic()))
        if time.monotonic() >= deadline:
            return


def error_from(document: Any) -> CoterieError:
    return CoterieError(document["error"]["code"], document["error"]["message"], document["error"].get("hint"))


class _Session:
    """What belongs to one process: a forked child must use neither its parent's connections nor its idempotency keys."""

    def __init__(self, tls: ssl.SSLContext, endpoint: Endpoint) -> None:
        self.process = os.getpid()
        self.connections = Connections(tls, endpoint.relay)
        self._idle_keys: list[tuple[str, int]] = []

    @contextlib.contextmanager
    def key(self) -> Iterator[str]:
        """An idempotency key for one request. Numbered keys let the cluster forget answers, so a series serves one at a time."""
        try:
            client, count = self._idle_keys.pop()
        except IndexError:
            client, count = secrets.token_hex(12), 1
        yield f"{client}/{count}"
        # The series is not reused after an error, because that request may still arrive.
        self._idle_keys.append((client, count + 1))


def _tls(endpoint: Endpoint) -> ssl.SSLContext:
    if not any(url.startswith("https:") for url in endpoint.urls):
        # Trusts nobody, and saves loading the system's certificates.
        return ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    try:
        context = ssl.create_default_context(cafile=endpoint.ca)
    except OSError as error:
        raise CoterieError("badInput", f"cannot load the certificate authority {endpoint.ca}: {error}") from None
    context.check_hostname = not endpoint.is_cluster_ca
    return context


class Transport:
    """Sends requests, and repeats them at other nodes after a failure. Safe across threads and forks."""

    def __init__(self, endpoint: Endpoint, timeout: float) -> None:
        self.timeout = timeout
        self.url = self.first_url = endpoint.urls[0]
        self._endpoint, self._urls, self._tls = endpoint, list(endpoint.urls), _tls(endpoint)
        self._members_due = self._reminder_due = 0.0
        self._last_session = _Session(self._tls, endpoint)
        self._is_closed = False
        self._takes_gzip: dict[str, bool] = {}

    @property
    def _session(self) -> _Session:
        if self._last_session.process != os.getpid():
            self._last_session.connections.close()  # Only this process's copies of the sockets.
            self._last_session = _Session(self._tls, self._endpoint)
        return self._last_session

    def close(self) -> None:
        self._is_closed = True
        self._session.connections.close()

    def learn_members(self) -> None:
        """Adds the cluster's live members to the nodes to fail over to. It asks each known node at most once."""
        self._members_due = time.monotonic() + _MEMBERS_SECONDS
        members = self.call("GET", "/v1/members", timeout=0)["members"]
        scheme = self.url.partition(":")[0]
        found = [
            f"{scheme}://{host_of(member['address'])}:{member['httpPort']}"
            for member in members
            if member.get("httpPort") and member["state"] == "alive"
        ]
        self._urls = list(dict.fromkeys([*self._endpoint.urls, self.url, *filter(is_safe_url, found)]))

    def call(
        self,
        method: str,
        path: str,
        body: Mapping[str, object] | bytes | Body = b"",
        *,
        query: Mapping[str, str | int] | None = None,
        once: bool = False,
        wait: float = 0,
        timeout: float | None = None,
    ) -> Any:
        """The JSON answer. `once` adds an idempotency key, and `wait` is how long the node may hold the request."""
        content = json.dumps(body).encode() if isinstance(body, Mapping) else body

        def parse(response: Response) -> Iterator[Any]:
            try:
                yield json.loads(response.body())
            except ValueError:
                raise CoterieError("failed", f"{response.url}{path} did not answer with JSON", "is it a Coterie node?") from None

        with self._session.key() if once else contextlib.nullcontext() as key:
            (answer,) = self._exchange(method, path, lambda: query, content, {"Idempotency-Key": key} if key else {}, parse, wait, timeout)
        return answer

    def download(self, path: str) -> tuple[bytes, Message]:
        """The whole body and its headers. A body that was cut is requested again."""

        def parse(response: Response) -> Iterator[tuple[bytes, Message]]:
            if not any(name in response.headers for name in ("Content-Length", "Transfer-Encoding", "Content-Encoding")):
                raise CoterieError("failed", f"{response.url}{path} sent no length, so it may be cut", "let the proxy use HTTP/1.1")
            yield response.body(), response.headers

        (answer,) = self._exchange("GET", path, lambda: None, b"", {}, parse, 0, None)
        return answer

    def stream(
        self, path: str, query: Callable[[], Mapping[str, str | int]], parse: Callable[[Iterator[bytes]], Iterator[T]]
    ) -> Iterator[T]:
        """What `parse` makes of the body. After a failure it starts again, with a new `query` that says where to resume."""
        return self._exchange("GET", path, query, b"", {}, lambda response: parse(response.chunks()), 0, None)

    def _exchange(
        self,
        method: str,
        path: str,
        query: Callable[[], Mapping[str, str | int] | None],
        content: bytes | Body,
        headers: dict[str, str],
        parse: Callable[[Response], Iterator[T]],
        wait: float,
        timeout: float | None,
    ) -> Iterator[T]:
        if time.monotonic() > self._members_due:
            with contextlib.suppress(CoterieError):  # The request itself reports an outage.
                self.learn_members()
        headers = headers | {"Authorization": f"Bearer {self._endpoint.token}"}
        size, headers = (len(content), headers) if isinstance(content, bytes) else (content.size, headers | content.headers)
        silence = min(_SILENCE_SECONDS, timeout or _SILENCE_SECONDS) + wait + size / _STORED_BYTES_PER_SECOND
        failures: dict[str, CoterieError] = {}
        failing_since = deadline = 0.0
        pause = 0.02
        while True:
            if self._is_closed:
                raise RuntimeError("the connection to the cluster has been closed")
            url, session = self.url, self._session
            body, encodings = self._encoded(content, url, path)
            # By default a space would become a plus sign, which nodes take literally.
            parameters = urlencode(query() or {}, quote_via=quote)
            target = f"{path}?{parameters}" if parameters else path
            try:
                with session.connections.request(url, method, target, headers | encodings, body, silence) as response:
                    self._takes_gzip[url] = _ACCEPTS in response.headers
                    if response.status == 400 and "Content-Encoding" in encodings and not self._takes_gzip[url]:
                        continue  # The node has returned to an earlier release.
                    if not 200 <= response.status < 300:
                        raise _error_of(response, f"{method} {url}{target}")
                    for item in parse(response):
                        yield item
                        failures.clear()
                        if session.process != os.getpid():
                            break
                    else:
                        return
                continue  # A forked child resumes on a connection of its own.
            except CoterieError as error:
                if error.code not in _RETRIED_CODES:
                    raise
                failure = error
            if not failures:
                failing_since = time.monotonic()
                deadline = failing_since + (self.timeout if timeout is None else timeout)
            failures[url] = failure
            if max(failing_since + _QUIET_SECONDS, self._reminder_due) <= (now := time.monotonic()) < deadline:
                self._reminder_due = now + _REMINDER_SECONDS
                log.warning("coterie: waiting up to %.0f s more for the cluster: %s", deadline - now, self._outage(list(failures.values())))
            urls = self._urls
            if self.url == url:
                self.url = urls[(urls.index(url) + 1) % len(urls)] if url in urls else urls[0]
            if failures.keys() >= set(urls):
                if time.monotonic() >= deadline:
                    raise self._outage(list(failures.values()))
                time.sleep(pause)
                pause = min(2 * pause, 0.5)

    def _encoded(self, content: bytes | Body, url: str, path: str) -> tuple[bytes | Iterator[bytes], dict[str, str]]:
        """The body for this node, and the headers about compression."""
        headers = {_ACCEPTS: "gzip"} if is_remote(url) else {}
        if not isinstance(content, bytes):
            return content.chunks(), headers
        is_taken = self._takes_gzip.get(url) and path.endswith(("/shards", "/direct"))
        if is_taken and len(content) >= _COMPRESSED_BYTES and is_compressible(content):
            return gzip.compress(content, 1, mtime=0), headers | {"Content-Encoding": "gzip"}
        return content, headers

    def _outage(self, failures: list[CoterieError]) -> CoterieError:
        for failure in failures:
            if failure.code != "noCluster":
                return failure
        reasons = "; ".join(failure.message for failure in failures[:5])
        hint = None
        if "mismatch" in reasons:
            hint = "use an address of the node, or add this name to its certificate with agent --http-name"
        elif "has expired" in reasons or "not yet valid" in reasons:
            hint = "check the clocks of this machine and the node"
        elif "CERTIFICATE_VERIFY_FAILED" in reasons:
            ca = self._endpoint.ca
            hint = f"{ca} is not the authority of this cluster" if ca else "pass the cluster's certificate authority as ca="
        return CoterieError("noCluster", f"no node of {self._endpoint.origin} answers: {reasons}", hint)


def _error_of(response: Response, request: str) -> CoterieError:
    body = response.body()
    try:
        return error_from(json.loads(body))
    except (ValueError, KeyError, TypeError):
        text = body.decode("utf-8", "replace")[:200].strip()
        if response.status in (401, 403):
            return CoterieError("notAllowed", f"{request}: {text}")
        # A node of an older release has only the routes that read, so another node may do better.
        code = "unavailable" if response.status in (405, 502, 503, 504) else "failed"
        return CoterieError(code, f"{request} got status {response.status}: {text}", "is it a node of a current Coterie release?")
